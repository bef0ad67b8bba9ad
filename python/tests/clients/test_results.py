"""Any client can follow a task and get its result, and a result never makes its task run again."""

import pytest

from tests.support.servers import WAIT

from .conftest import Launch
from .server import Observer
from .test_steps import TOO_LARGE, begin


def test_a_follower_sees_the_progress_and_the_outcome(launch: Launch, observer: Observer) -> None:
    task = str(observer.tasks.submit("a", keep_result=60).id)
    driver = launch()
    follower = driver.start("follow_task", id=task)
    assert follower.result() == ["pending", None]
    waiter = driver.start("result", id=task)
    driver.start("work", concurrency=1)
    handler = driver.scope("task")
    handler.call("progress", value="half")
    while follower.result() != ["pending", "half"]:
        pass
    handler.finish(value="answer")
    assert follower.result()[0] == "done" and follower.result() is None
    assert waiter.result() == "answer" and driver.call("result", id=task) == "answer"


@pytest.mark.parametrize("ending", ["dead", "too-large"])
def test_a_task_without_a_result_runs_once(launch: Launch, observer: Observer, ending: str) -> None:
    task = observer.tasks.submit("a", keep_result=60).id
    driver = launch()
    driver.start("work", concurrency=1)
    driver.scope("task").finish("dead" if ending == "dead" else "done", TOO_LARGE)
    assert driver.start("result", id=str(task)).outcome() == "not-done"
    status = observer.tasks.status(task)
    assert status and (status.outcome, status.attempts) == ("dead" if ending == "dead" else "done", 1)


# A worker's command can't complete its task in a transaction.
@pytest.mark.without("shell")
def test_a_transaction_completes_a_task_with_its_last_step_and_its_result(
    launch: Launch, observer: Observer
) -> None:
    task = observer.tasks.submit("a", keep_result=60).id
    driver = launch()
    driver.start("work", concurrency=1)
    begin(driver, driver.scope("task"), "ship").start("transact")
    transaction = driver.scope("transaction")
    transaction.call("add")
    transaction.call("complete", value="answer")
    transaction.call("finish_step", value="parcel")
    transaction.finish()
    assert observer.tasks.result(task, str, WAIT) == "answer" and observer.counter.get() == 1
