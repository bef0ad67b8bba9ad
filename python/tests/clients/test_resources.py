"""Sets, multimaps, plain queues, IDs, schedules, postponed tasks and resized semaphores."""

from collections.abc import Callable

from atomix_client import QueueSettings
from tests.support.servers import WAIT, until

from .conftest import Launch
from .network import Network
from .server import Observer, Server
from .writes import MARKER


def counters(observer: Observer, path: str) -> dict[str, Callable[[], int]]:
    """Returns the command that adds to each collection, with a function that counts its items."""
    return {
        "set_add": observer.client.set(f"{path}/set").len,
        "multimap_put": observer.client.multimap(f"{path}/multimap").len,
        "push": observer.client.queue(f"{path}/queue").len,
    }


def test_a_retried_write_to_a_collection_has_its_first_result(
    launch: Launch, network: Network, observer: Observer, path: str
) -> None:
    caller = launch().caller()
    for op, count in counters(observer, path).items():
        with network.losing_responses(MARKER):
            caller.start(op, value=MARKER)
            until(count)
        assert (caller.result(), count()) == (None if op == "push" else True, 1), op
    assert [caller.call(op, value=MARKER) for op in ("set_add", "multimap_put")] == [False, False]
    assert list(observer.client.set(f"{path}/set").values()) == [MARKER]
    assert observer.client.multimap(f"{path}/multimap").get("k") == [MARKER]


def test_a_late_write_to_a_collection_is_rejected(
    launch: Launch, network: Network, observer: Observer, path: str
) -> None:
    driver = launch()
    driver.start("work", concurrency=1)
    for op, count in counters(observer, path).items():
        task = observer.tasks.submit(op)
        handler = driver.scope("task", task=op)
        handler.call(op, value="in time")
        with network.delaying(MARKER) as delay:
            handler.start(op, value=MARKER)
            delay.wait()
            assert observer.tasks.abort(task.id)
        assert handler.outcome() in ("lost", "stopped") and count() == 1, op
        handler.finish()


def test_a_pop_whose_response_is_lost_loses_no_item(
    launch: Launch, network: Network, observer: Observer, path: str
) -> None:
    queue = observer.client.queue(f"{path}/queue", str)
    for item in (MARKER, "next"):
        queue.push(item)
    with network.losing_responses(MARKER) as loss:
        caller = launch().start("pop")
        loss.wait()
    assert (caller.result(), queue.peek()) == (MARKER, "next")


def test_ids_are_unique_across_clients_and_crashes(launch: Launch, server: Server, path: str) -> None:
    callers = [launch().caller() for _ in range(2)]

    def draw() -> list[int]:
        own = server.client.ids(f"{path}/ids").next_id()
        return [own, *(int(caller.call("next_id")) for caller in callers * 2)]

    before = draw()
    server.restart()
    assert len({*before, *draw()}) == 2 * len(before)


def test_each_scheduled_time_gets_one_task_whichever_instance_runs(
    launch: Launch, server: Server, observer: Observer
) -> None:
    def await_more_tasks() -> None:
        before = len(observer.waiting())
        until(lambda: len(observer.waiting()) >= before + 2)

    first, second = launch(), launch()
    for driver in (first, second):
        driver.start("schedule")
    await_more_tasks()
    first.kill()
    server.restart()
    await_more_tasks()
    ticks = [task.tick for task in observer.tasks.list("waiting")]
    assert None not in ticks and len(set(ticks)) == len(ticks)


def test_a_postponed_task_uses_up_no_attempt_and_keeps_its_place(launch: Launch, observer: Observer) -> None:
    observer.tasks.configure(QueueSettings(attempts=1))
    for task in ("first", "second"):
        observer.tasks.submit(task, group="g")
    driver = launch()
    driver.start("work", concurrency=2)
    for result in ("postpone", "postpone", "done"):
        driver.scope("task", task="first", attempt=1).finish(result)
    driver.scope("task", task="second")


def test_resizing_a_semaphore_takes_no_permit_away(launch: Launch, observer: Observer, path: str) -> None:
    caller = launch().caller()
    semaphore = observer.client.semaphore(f"{path}/semaphore", 1, timeout=WAIT)
    with semaphore:
        assert semaphore.try_acquire() is None
        assert caller.call("set_permits", permits=2) == 1
        with semaphore as second:
            assert caller.call("set_permits", permits=1) == 2
            second.check()
            assert len(semaphore.holders()) == 2
        assert semaphore.try_acquire() is None
