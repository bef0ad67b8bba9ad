"""A transaction sees one state, and applies all of its writes or none."""

import pytest

from tests.support.servers import until

from .conftest import Launch
from .network import Network
from .server import Observer
from .writes import MARKER


def test_all_writes_take_effect_or_none(launch: Launch, observer: Observer) -> None:
    driver = launch()
    caller = driver.caller()
    for ending, outcome, orders in [("fail", "not-done", 0), ("done", "ok", 1), ("done", "unmet", 1)]:
        caller.start("transact")
        transaction = driver.scope("transaction")
        transaction.call("require_absent", key="order")
        transaction.call("put", key="order", value="3 apples")
        transaction.call("submit", task="ship")
        transaction.call("add")
        transaction.finish(ending)
        assert caller.outcome() == outcome
        assert [len(list(observer.map.items())), len(observer.waiting()), observer.counter.get()] == [
            orders
        ] * 3


@pytest.mark.without("shell")
def test_a_transaction_runs_again_if_what_it_read_has_changed(launch: Launch, observer: Observer) -> None:
    def set_both(value: str) -> None:
        with observer.client.transaction() as txn:
            for key in "ab":
                observer.map.within(txn).put(key, value)

    set_both("1")
    driver = launch()
    caller = driver.start("transact")
    first = driver.scope("transaction")
    assert first.call("get", key="a") == "1"
    set_both("2")
    assert first.start("get", key="b").outcome() == "stopped", "it must not see half of another transaction"

    second = driver.scope("transaction")
    assert second.call("get", key="a") == "2"
    second.call("add")
    set_both("3")
    second.finish()

    third = driver.scope("transaction")
    assert third.call("get", key="a") == "3"
    third.call("put", key="b", value="own")
    assert (third.call("get", key="b"), observer.map.get("b")) == ("own", "3")
    observer.map.put("unrelated", "no conflict")
    third.finish()
    assert (caller.outcome(), observer.map.get("b"), observer.counter.get()) == ("ok", "own", 0)


@pytest.mark.without("shell")
def test_a_write_that_bypasses_the_transaction_is_rejected(launch: Launch, observer: Observer) -> None:
    driver = launch()
    caller = driver.start("transact")
    transaction = driver.scope("transaction")
    transaction.call("add")
    assert transaction.start("put_outside", key="k", value="v").outcome() == "stopped"
    # Python treats this as a bug in the program, so its error isn't one of Atomix's.
    assert caller.outcome() in ("not-done", "other")
    assert (observer.map.get("k"), observer.counter.get()) == (None, 0)


@pytest.mark.without("shell")
def test_a_transaction_completes_its_task_exactly_once(
    launch: Launch, network: Network, observer: Observer
) -> None:
    observer.tasks.submit("payment")
    driver = launch()
    driver.start("work", concurrency=1)
    handler = driver.scope("task").start("transact")
    transaction = driver.scope("transaction")
    transaction.call("add")
    transaction.call("put", key="receipt", value=MARKER)
    transaction.call("complete")
    with network.losing_responses(MARKER):
        transaction.finish()
        until(observer.counter.get)
        assert observer.has_no_tasks()
    assert handler.outcome() == "ok"
    # The task is already complete, so it makes no difference how the handler ends.
    handler.finish("fail")
    observer.tasks.submit("next")
    driver.scope("task", task="next")
    assert (observer.counter.get(), observer.waiting()) == (1, [])
