"""An abort stops the task's handler, and the task's group waits for that."""

import pytest

from tests.support.servers import SHORT, WAIT, until

from .conftest import Launch
from .server import Observer


def test_an_aborted_handler_stops_and_its_group_continues(launch: Launch, observer: Observer) -> None:
    first = observer.tasks.submit("first", group="g", keep_outcome=True)
    observer.tasks.submit("second", group="g")
    # No renewal is due during this scenario, so the worker must hear of the abort in some other way.
    driver = launch()
    driver.start("work", concurrency=2)
    handler = driver.scope("task", task="first").start("await_loss")
    assert observer.tasks.abort(first.id)
    second = driver.scope("task", task="second", attempt=1)
    assert handler.has_stopped()
    second.finish()
    assert observer.tasks.wait(first.id, WAIT) == "removed" and not observer.tasks.abort(first.id)
    until(observer.has_no_tasks)


# The command line kills a program that doesn't stop.
@pytest.mark.without("shell")
def test_a_group_waits_for_as_long_as_its_aborted_handler_runs(launch: Launch, observer: Observer) -> None:
    first = observer.tasks.submit("first", group="g")
    observer.tasks.submit("second", group="g")
    driver = launch(session_timeout=SHORT)
    driver.start("work", concurrency=1)
    handler = driver.scope("task", task="first").start("block")
    blocked = driver.scope("blocked")
    assert observer.tasks.abort(first.id)
    assert observer.tasks.take(SHORT + 2) is None
    blocked.finish()
    handler.finish()
    driver.scope("task", task="second", attempt=1)


@pytest.mark.without("shell")
def test_a_second_abort_frees_the_group_of_a_hung_handler(launch: Launch, observer: Observer) -> None:
    first = observer.tasks.submit("first", group="g")
    second = observer.tasks.submit("second", group="g")
    driver = launch()
    driver.start("work", concurrency=1)
    driver.scope("task", task="first").start("block")
    driver.scope("blocked")
    assert observer.tasks.abort(first.id) and observer.tasks.take(0) is None
    assert observer.tasks.abort(first.id)
    # A Rust worker doesn't count a handler that it has tried to cancel, so it may get the task itself.
    taken = observer.tasks.take(0)
    found = observer.tasks.get(second.id)
    assert found and found.state == "in-hand"
    if taken:
        taken.done()
