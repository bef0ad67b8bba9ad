"""A retried task skips its finished steps, and one that will never finish is undone."""

import pytest

from atomix_client import QueueSettings
from tests.support.servers import SHORT, WAIT, until

from .conftest import Launch
from .driver import Driver, Scope
from .network import Network
from .server import Observer
from .writes import MARKER

TOO_LARGE = "x" * 300_000


def begin(driver: Driver, handler: Scope, name: str) -> Scope:
    handler.start("step", name=name)
    return driver.scope("step")


def run_step(driver: Driver, handler: Scope, name: str, output: str) -> None:
    begin(driver, handler, name).finish(value=output)
    assert handler.result() == output


def test_a_retry_skips_finished_steps_and_repeats_the_key_of_the_rest(
    launch: Launch, observer: Observer
) -> None:
    observer.tasks.submit("a")
    driver = launch()
    driver.start("work", concurrency=1)
    first = driver.scope("task", attempt=1)
    run_step(driver, first, "charge", "receipt")
    failing = begin(driver, first, "ship")
    failing.finish("fail")
    second = driver.scope("task", attempt=2)
    assert second.call("step", name="charge") == "receipt"
    repeated = begin(driver, second, "ship")
    assert repeated.greeting["key"] == failing.greeting["key"]
    repeated.finish(value="parcel")
    assert second.result() == "parcel"
    # A loop that reuses a name must not get its first output again.
    assert second.start("step", name="ship").outcome() == "stopped"
    driver.scope("task", attempt=3).finish()
    until(observer.has_no_tasks)


def test_a_steps_transaction_takes_effect_once(launch: Launch, observer: Observer) -> None:
    observer.tasks.submit("a")
    driver = launch()
    driver.start("work", concurrency=1)
    step = begin(driver, driver.scope("task", attempt=1), "book").start("transact")
    transaction = driver.scope("transaction")
    transaction.call("add")
    transaction.call("finish_step", value="booked")
    transaction.finish()
    step.result()
    step.finish("fail")
    assert driver.scope("task", attempt=2).call("step", name="book") == "booked"
    assert observer.counter.get() == 1


def test_a_sleep_frees_the_worker_and_uses_no_attempt(launch: Launch, observer: Observer) -> None:
    observer.tasks.configure(QueueSettings(attempts=1))
    sleeper = observer.tasks.submit("sleeper")
    observer.tasks.submit("other")
    driver = launch()
    driver.start("work", concurrency=1)
    driver.scope("task", task="sleeper").start("sleep", name="wait", seconds=3600)
    driver.scope("task", task="other").finish()
    until(lambda: observer.tasks.run_now(sleeper.id))
    woken = driver.scope("task", task="sleeper", attempt=1)
    woken.call("sleep", name="wait", seconds=3600)
    woken.finish()
    until(observer.has_no_tasks)
    assert observer.tasks.counts().dead == 0


def test_steps_survive_a_lost_session_and_a_late_output_is_rejected(
    launch: Launch, network: Network, observer: Observer
) -> None:
    task = observer.tasks.submit("a")
    driver = launch(session_timeout=SHORT)
    driver.start("work", concurrency=1)
    handler = driver.scope("task", attempt=1)
    run_step(driver, handler, "charge", "receipt")
    late = begin(driver, handler, "ship")
    with network.delaying(MARKER) as delay:
        late.finish(value=MARKER)
        delay.wait()
        driver.kill()
        until(lambda: not observer.in_hand())
        driver = launch()
        driver.start("work", concurrency=1)
        handler = driver.scope("task", attempt=2)
    history = observer.tasks.history(task.id)
    assert history and [step.name for step in history.unfinished] == ["ship"]
    assert handler.call("step", name="charge") == "receipt"
    run_step(driver, handler, "ship", "parcel")


@pytest.mark.parametrize("is_atomic", [False, True])
def test_an_output_that_can_never_be_stored_ends_its_task(
    launch: Launch, observer: Observer, is_atomic: bool
) -> None:
    task = observer.tasks.submit("a", keep_outcome=True)
    driver = launch()
    driver.start("work", concurrency=1)
    step = begin(driver, driver.scope("task"), "render")
    if is_atomic:
        step.start("transact")
        transaction = driver.scope("transaction")
        transaction.call("finish_step", value=TOO_LARGE)
        transaction.finish()
        assert step.outcome() != "ok"
        step.finish("fail")
    else:
        step.finish(value=TOO_LARGE)
    assert observer.tasks.wait(task.id, WAIT) == "dead"


@pytest.mark.parametrize("outcome", ["dead", "removed"])
def test_an_unfinished_task_is_undone(launch: Launch, observer: Observer, outcome: str) -> None:
    observer.tasks.configure(QueueSettings(attempts=1, backoff=(0.001, 0.001)))
    task = observer.tasks.submit("a", keep_result=3600)
    driver = launch()
    driver.start("work", concurrency=1, undo=True)
    handler = driver.scope("task")
    run_step(driver, handler, "charge", "receipt")
    step = begin(driver, handler, "ship")
    if outcome == "dead":
        step.finish("fail")
    else:
        step.start("await_loss")
        assert observer.tasks.abort(task.id)
    steps = {"charge": "receipt", "ship": None}
    undo = driver.scope("undo", task="a", outcome=outcome, steps=steps)
    assert not observer.tasks.revive(task.id) and not observer.tasks.discard(task.id)
    run_step(driver, undo, "refund", "refunded")
    undo.finish("dead")
    # A retry that saw the refund among the steps would undo that too.
    retry = driver.scope("undo", steps=steps)
    history = observer.tasks.history(task.id)
    assert history and list(history.undo_steps) == ["refund"] and history.output("refund") == "refunded"
    # Reusing a main step's name must fail. Otherwise, the handler would get its output and skip the work.
    assert retry.start("step", name="charge").outcome() == "stopped"
    driver.scope("undo", steps=steps).finish()
    until(lambda: observer.tasks.discard(task.id) or not observer.tasks.get(task.id))
    status = observer.tasks.status(task.id)
    assert status and status.undo and (status.undo.is_done, status.undo.attempts) == (True, 3)


def test_a_group_keeps_its_limit_when_a_worker_is_killed(launch: Launch, observer: Observer) -> None:
    observer.tasks.configure(QueueSettings(group_concurrency=2, backoff=(0.001, 0.001)))
    for number in range(60):
        observer.tasks.submit(f"big {number}", group="big")
    observer.tasks.submit("small", group="small")
    for attempt in (1, 2):
        driver = launch(session_timeout=SHORT)
        driver.start("work", concurrency=8)
        started = {driver.scope("task", attempt=attempt).greeting["task"] for _ in range(3)}
        assert started == {"big 0", "big 1", "small"} and observer.in_hand() == 3
        if attempt == 1:
            driver.kill()
    assert observer.tasks.cancel_group("big") == 58
