"""A worker reports each result, outlives its session, and isolates a task that may be crashing it."""

import time

from atomix_client import QueueSettings
from tests.support.servers import SHORT, until

from .conftest import Launch
from .network import Network
from .server import Observer
from .writes import MARKER

GLANCE = 0.5
"""Seconds to wait for something that must not happen. A slow machine can only hide a failure."""


def test_a_handlers_result_decides_what_happens_to_its_task(launch: Launch, observer: Observer) -> None:
    observer.tasks.configure(QueueSettings(attempts=2, backoff=(0.001, 0.001)))
    driver = launch()
    driver.start("work", concurrency=1)
    for task, results in {"a": ["fail", "done"], "b": ["dead"], "c": ["fail", "fail"]}.items():
        observer.tasks.submit(task)
        for attempt, result in enumerate(results, 1):
            driver.scope("task", task=task, attempt=attempt).finish(result)
    until(observer.has_no_tasks)
    assert [(task.data, task.attempts) for task in observer.tasks.list("dead")] == [("b", 1), ("c", 2)]


def test_a_lost_delivery_uses_up_no_attempt(launch: Launch, network: Network, observer: Observer) -> None:
    observer.tasks.submit(MARKER)
    with network.losing_responses(MARKER) as loss:
        driver = launch()
        driver.start("work", concurrency=1)
        loss.wait()
    driver.scope("task", task=MARKER, attempt=1).finish()
    until(observer.has_no_tasks)


def test_a_task_that_was_running_at_two_crashes_runs_alone(launch: Launch, observer: Observer) -> None:
    for task in "ab":
        observer.tasks.submit(task)
    for attempt in (1, 2):
        driver = launch(session_timeout=SHORT)
        driver.start("work", concurrency=2)
        for _ in "ab":
            driver.scope("task", attempt=attempt)
        driver.kill()
        until(lambda: observer.tasks.counts().due == 2)
    for task in "xy":
        observer.tasks.submit(task)
    driver = launch()
    driver.start("work", concurrency=3)
    for _ in "ab":
        suspect = driver.scope("task", attempt=3)
        time.sleep(GLANCE)
        assert observer.in_hand() == 1
        suspect.finish()
    assert {driver.scope("task", attempt=1).greeting["task"] for _ in "xy"} == {"x", "y"}


def test_a_worker_stops_its_handler_and_goes_on_after_a_lost_session(
    launch: Launch, network: Network, observer: Observer
) -> None:
    observer.tasks.submit("a")
    driver = launch(session_timeout=SHORT)
    driver.start("work", concurrency=2)
    handler = driver.scope("task", attempt=1).start("await_loss")
    # The late response to the first attempt's release must not affect the new session's task.
    with network.delaying("tasks/release"):
        with network.outage():
            assert handler.outcome() == "stopped"
            until(lambda: not observer.in_hand())
        again = driver.scope("task", attempt=2)
    again.call("add")
    again.finish()
    until(observer.has_no_tasks)
