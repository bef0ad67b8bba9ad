"""A worker runs a task alone if that task may have crashed other workers."""

import json
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from typing import Any

from atomix_client import QueueSettings
from atomix_client.aio import Attempt, Client
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev
from tests.support.tasks import sleep, together, until

SETTINGS = QueueSettings(backoff=(0.001, 0.001))


def crash_with_a_task(dev: Dev, path: str) -> None:
    """Takes a task in a session that is never renewed."""
    with closing(HTTPConnection(dev.http, timeout=WAIT)) as connection:

        def post(route: str, body: str = "", **headers: str) -> Any:
            connection.request("POST", f"/v1/{route}", body, headers)
            return json.loads(connection.getresponse().read() or "{}")

        session = post("sessions", '{"ttl_ms": 500}')["session"]
        post(f"tasks/take{path}", **{"Atomix-Session": session, "Idempotency-Key": "k"})


async def submit_suspects(atomix: Client, dev: Dev, path: str, names: str) -> None:
    """Adds tasks that were each in progress during two crashes, and leaves the queue paused."""
    jobs = atomix.task_queue(path, str)
    await jobs.configure(SETTINGS)
    for name in names:
        await jobs.submit(name)

    async def is_ready() -> bool:
        attempts = [task.attempts async for task in jobs.list("waiting")]
        return len(attempts) == len(names) and min(attempts) >= 2

    async def are_due() -> bool:
        return (await jobs.counts()).due == len(names)

    while not await is_ready():
        for _ in names:
            crash_with_a_task(dev, path)
        await until(are_due)
    await jobs.pause()


async def test_suspects_run_alone_and_other_tasks_together(atomix: Client, dev: Dev, path: str) -> None:
    await submit_suspects(atomix, dev, path, "ab")
    jobs = atomix.task_queue(path, str)
    numbers = {task.data: task.attempts + 1 async for task in jobs.list("waiting")}
    events: list[str] = []

    async def handle(attempt: Attempt[str]) -> None:
        events.append(attempt.data)
        if attempt.data in "ab":
            assert attempt.number == numbers[attempt.data]
            await sleep(0.3)
            events.append(attempt.data.upper())
        else:
            await until(lambda: {"x", "y"} <= set(events))
            worker.stop()

    for name in "xy":
        await jobs.submit(name)
    await jobs.resume()
    worker = jobs.worker(handle, concurrency=3)
    await worker.run()
    assert "".join(events[:4]) in ("aAbB", "bBaA") and sorted(events[4:]) == ["x", "y"]


async def test_the_queue_does_not_suspect_a_task_that_its_worker_outlived(
    atomix: Client, relay: Relay, path: str
) -> None:
    jobs = atomix.task_queue(path, str)
    await jobs.configure(SETTINGS)
    await jobs.submit("a")
    begun = []
    taken: list[object] = []

    async def handle(attempt: Attempt[str]) -> None:
        begun.append(attempt.data)
        if attempt.number <= 2:
            relay.cut()
            await attempt.lost()
        else:
            # In a quarantine, this request would get nothing.
            await jobs.submit("x")
            other = await far.task_queue(path, str).take(timeout=0)
            taken.append(other and other.data)
            worker.stop()

    async def is_returned() -> bool:
        return not (await jobs.counts()).in_hand

    async def heal() -> None:
        for outages in (1, 2):
            await until(partial(lambda count: len(begun) >= count, outages))
            await until(is_returned)
            relay.heal()

    async with Client(relay.url, session_timeout=SHORT) as far:
        worker = far.task_queue(path, str).worker(handle)
        await together(worker.run, heal)
    assert taken == ["x"]
