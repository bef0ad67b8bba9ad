"""A worker runs a task alone if that task may have crashed other workers."""

import json
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from typing import Any

import pytest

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


@pytest.mark.parametrize("is_warm", [False, True])
async def test_suspects_run_alone_and_other_tasks_together(
    atomix: Client, dev: Dev, path: str, is_warm: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.quarantine.QUARANTINE", 600)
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

    async def feed() -> None:
        if is_warm:
            # All of the worker's requests are open when the suspects arrive.
            await until(lambda: len(worker._quarantine._asking) == 3)
            await jobs.resume()
            await until(lambda: events)
        for name in "xy":
            await jobs.submit(name)
        await jobs.resume()

    worker = jobs.worker(handle, concurrency=3)
    worker._quarantine._is_cautious = not is_warm
    await together(worker.run, feed)
    assert "".join(events[:4]) in ("aAbB", "bBaA") and sorted(events[4:]) == ["x", "y"]


async def test_a_long_suspect_holds_up_other_tasks_only_for_a_while(
    atomix: Client, dev: Dev, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.quarantine.QUARANTINE", 0.2)
    await submit_suspects(atomix, dev, path, "a")
    jobs = atomix.task_queue(path, str)
    await jobs.submit("x")
    await jobs.resume()
    begun = []

    async def handle(attempt: Attempt[str]) -> None:
        begun.append((attempt.data, attempt._holding.grant["is_suspect"]))
        await until(lambda: len(begun) == 2)
        worker.stop()

    worker = jobs.worker(handle, concurrency=2)
    await worker.run()
    assert begun == [("a", True), ("x", False)]


async def test_a_worker_does_not_suspect_a_task_that_it_outlived(
    atomix: Client, relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.quarantine.QUARANTINE", 600)
    jobs = atomix.task_queue(path, str)
    await jobs.configure(SETTINGS)
    await jobs.submit("a")
    begun = []

    async def handle(attempt: Attempt[str]) -> None:
        begun.append(attempt.data)
        if attempt.data == "x":
            worker.stop()
        elif attempt.number <= 2:
            relay.cut()
            await attempt.lost()
        else:
            await jobs.submit("x")
            await until(lambda: "x" in begun)

    async def is_returned() -> bool:
        return not (await jobs.counts()).in_hand

    async def heal() -> None:
        for outages in (1, 2):
            await until(partial(lambda count: len(begun) >= count, outages))
            await until(is_returned)
            relay.heal()

    async with Client(relay.url, session_timeout=SHORT) as far:
        worker = far.task_queue(path, str).worker(handle, concurrency=2)
        await together(worker.run, heal)
