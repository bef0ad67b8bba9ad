"""A journal's reader sees each item once and in order, or gets an error."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from atomix_client import Journal
from tests.support.servers import SHORT, until

from .conftest import Launch
from .driver import Driver, Scope
from .network import Network
from .server import Observer, Server
from .writes import MARKER


@pytest.fixture
def journal(observer: Observer) -> Journal[str]:
    observer.journal.create(max_age=3600, max_bytes=4096, when_full="drop-oldest")
    return observer.journal


def stored(journal: Journal[str]) -> list[list[str]]:
    return [[str(item.position), item.value] for item in journal.read().items]


def following(driver: Driver, after: object) -> Scope:
    follower = driver.start("follow", after=str(after))
    assert follower.result() == ["following"]
    return follower


@contextmanager
def transaction(driver: Driver, caller: Scope) -> Iterator[Scope]:
    """Runs the block's commands in a transaction, whose outcome is the caller's next reply."""
    caller.start("transact")
    scope = driver.scope("transaction")
    yield scope
    scope.finish()


def test_only_a_retention_creates_a_journal(launch: Launch, observer: Observer) -> None:
    caller = launch().caller()
    assert caller.start("append", value="early").outcome() == "not-done"
    for max_bytes, outcome in [(64, "ok"), (64, "ok"), (65, "not-done")]:
        assert caller.start("create_journal", max_bytes=max_bytes).outcome() == outcome
    position = caller.call("append", value="fits")
    assert caller.start("append", value="rejected").outcome() == "not-done"
    assert stored(observer.journal) == [[position, "fits"]]


def test_a_retried_append_has_its_first_position(
    launch: Launch, network: Network, journal: Journal[str]
) -> None:
    with network.losing_responses(MARKER):
        caller = launch().start("append", value=MARKER)
        until(lambda: stored(journal))
    assert [[caller.result(), MARKER]] == stored(journal)


def test_an_event_is_stored_with_its_change_or_not_at_all(
    launch: Launch, observer: Observer, journal: Journal[str]
) -> None:
    driver = launch()
    caller = driver.caller()
    for outcome in ("ok", "unmet"):
        with transaction(driver, caller) as scope:
            scope.call("require_absent", key="order")
            scope.call("put", key="order", value="3 apples")
            scope.call("append", value="ordered")
        assert (caller.outcome(), [value for _, value in stored(journal)]) == (outcome, ["ordered"])


def test_a_late_append_is_rejected(
    launch: Launch, network: Network, observer: Observer, journal: Journal[str]
) -> None:
    task = observer.tasks.submit("a")
    driver = launch()
    driver.start("work", concurrency=1)
    handler = driver.scope("task")
    handler.call("append", value="in time")
    with network.delaying(MARKER) as delay:
        handler.start("append", value=MARKER)
        delay.wait()
        assert observer.tasks.abort(task.id)
    assert handler.outcome() in ("lost", "stopped") and len(stored(journal)) == 1


def test_followers_continue_after_a_broken_connection_and_a_lost_session(
    launch: Launch, network: Network, server: Server, observer: Observer, journal: Journal[str]
) -> None:
    first = journal.append("first")
    journal.append("second")
    driver = launch(session_timeout=SHORT)
    followers = {0: following(driver, "beginning"), 1: following(driver, first), 2: following(driver, "now")}
    # This subscription ends with the session, which shows the scenario when that has happened.
    assert driver.start("subscribe").result() == ["subscribed"]
    with network.losing_responses(MARKER) as loss:
        journal.append(MARKER)
        loss.wait()
    with network.outage():
        # An HTTP client's reads belong to a session of the gateway, so that must be lost too.
        server.restart()
        journal.append("during")
        until(lambda: server.publish(observer.topic.path, "missed") == 0)
    journal.append("after")
    for skipped, follower in followers.items():
        expected = stored(journal)[skipped:]
        assert [follower.result() for _ in expected] == expected


def test_a_follower_is_told_that_its_next_item_was_dropped(
    launch: Launch, network: Network, journal: Journal[str]
) -> None:
    driver = launch()
    seen = journal.append("seen")
    follower = following(driver, seen)
    with network.outage():
        journal.append("missed")
        kept = journal.append("x" * 4050)
    assert follower.outcome() == "not-done"
    assert driver.start("follow", after=str(seen)).outcome() == "not-done"
    assert following(driver, journal.status().oldest).result()[0] == str(kept)
    assert driver.start("follow", after=str(kept + 2**40)).outcome() == "not-done"


def test_only_one_of_two_instances_advances_a_reader(
    launch: Launch, network: Network, observer: Observer, journal: Journal[str]
) -> None:
    positions = [str(journal.append(value)) for value in "ab"]
    drivers = [launch(), launch()]
    callers = [driver.caller() for driver in drivers]
    page, same = (caller.call("read_page") for caller in callers)
    assert page == same and (page["values"], page["to"]) == (["a", "b"], positions[1])

    def bill(instance: int) -> None:
        with transaction(drivers[instance], callers[instance]) as scope:
            scope.call("add")
            scope.call("put", key="receipt", value=MARKER)
            scope.call("advance", **{"from": page["from"], "to": page["to"]})

    with network.losing_responses(MARKER):
        bill(0)
        until(observer.counter.get)
    assert callers[0].outcome() == "ok"
    bill(1)
    assert (callers[1].outcome(), observer.counter.get()) == ("not-done", 1)
    assert callers[1].call("read_page")["values"] == []
    assert callers[1].call("rewind", after=positions[0]) == positions[0]
    assert callers[0].call("read_page")["values"] == ["b"]


@pytest.mark.without("shell")
def test_overlapping_instances_process_each_item_once(
    launch: Launch, network: Network, server: Server, observer: Observer, journal: Journal[str]
) -> None:
    old, new = launch(), launch()
    slow, fast = old.start("process"), new.start("process")
    journal.append("a")
    scopes = [driver.scope("transaction", values=["a"]) for driver in (old, new)]
    for scope in scopes:
        scope.call("add")
    scopes[1].finish()
    assert fast.outcome() == "ok"
    scopes[0].finish()
    assert (slow.outcome(), observer.counter.get()) == ("ok", 1)
    slow.start("process")
    with network.outage():
        server.restart()
        journal.append("b")
    again = old.scope("transaction", values=["b"])
    again.call("add")
    again.finish()
    assert (slow.outcome(), observer.counter.get(), journal.status().readers[0].lag) == ("ok", 2, 0)
