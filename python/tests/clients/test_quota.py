"""A full quota doesn't make a task repeat the work that it has finished."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from atomix_client import NoResult, NotDone
from tests.support.servers import WAIT

from .conftest import Launch
from .server import Observer, Server
from .test_steps import begin, run_step


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with ExitStack() as stack:
        yield Server(stack, tmp_path, "--max-state-memory 1MiB")


def test_a_task_finishes_its_steps_and_loses_only_its_result(launch: Launch, observer: Observer) -> None:
    task = observer.tasks.submit("a", keep_result=60).id
    driver = launch()
    driver.start("work", concurrency=1)
    handler = driver.scope("task", attempt=1)
    step = begin(driver, handler, "charge")
    with pytest.raises(NotDone, match="quota"):
        for number in range(100):
            observer.map.put(str(number), "x" * 100_000)
    step.finish(value="receipt" * 20_000)
    assert handler.result() == "receipt" * 20_000
    handler.call("progress", value="charged")
    run_step(driver, handler, "ship", "parcel")
    handler.finish(value="x" * 200_000)
    with pytest.raises(NoResult, match="is done, but there was no space"):
        observer.tasks.result(task, timeout=WAIT)


def test_a_result_that_is_smaller_than_its_task_is_kept(launch: Launch, observer: Observer) -> None:
    task = observer.tasks.submit("a" * 5_000, keep_result=60).id
    driver = launch()
    driver.start("work", concurrency=1)
    handler = driver.scope("task", attempt=1)
    with pytest.raises(NotDone, match="quota"):
        for number in range(100):
            observer.map.put(str(number), "x" * 100_000)
    with pytest.raises(NotDone, match="quota"):
        for number in range(1_000):
            observer.map.put(f"small {number}", "x" * 1_000)
    handler.finish(value="receipt")
    assert observer.tasks.result(task, timeout=WAIT) == "receipt"
