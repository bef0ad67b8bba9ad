"""Aborting, hastening and pausing tasks, waiting for space, and announcing that a worker stops."""

from contextvars import copy_context
from functools import partial

import pytest

from atomix_client import Fenced, Lost, NotDone, QueueSettings
from atomix_client.aio import Attempt, Client
from tests.support.relay import Relay
from tests.support.servers import WAIT, Dev
from tests.support.tasks import together, until


async def test_an_aborted_attempt_can_neither_write_nor_finish(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1, key="k")
    attempt = await jobs.take(WAIT)
    assert attempt and not await jobs.cancel(attempt.id) and await jobs.abort_by_key("k")
    with pytest.raises(Fenced):
        await atomix.number(f"{path}/n").fenced(attempt).add()
    with pytest.raises(Lost):
        await attempt.done()


async def test_a_task_can_run_early_and_a_pause_ends_by_itself(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    task = await jobs.submit(1, delay=3600, key="k")
    await jobs.pause_for(3600)
    await jobs.pause_for(0.01)
    assert await jobs.run_now(task.id) and await jobs.run_now_by_key("k")
    assert await jobs.take(0) is None and 3000 < (await jobs.resumes_in() or 0) < 3700
    await jobs.resume()
    await jobs.pause_for(0.1)
    attempt = await jobs.take(WAIT)
    assert attempt and attempt.id == task.id and not await jobs.run_now(task.id)
    assert await jobs.resumes_in() is None


async def test_a_handler_waits_for_space_only_after_it_has_submitted(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=540) as atomix:
        imports, rows = atomix.task_queue(f"{path}/imports", int), atomix.task_queue(f"{path}/rows", int)
        for queue in (imports, rows):
            await queue.configure(QueueSettings(capacity=1))
            await queue.submit(0)
        relay.requests.clear()

        async def handle() -> None:
            attempt = await imports.take(WAIT)
            assert attempt
            with pytest.raises(NotDone, match="full"):
                await rows.submit(1)
            await atomix.task_queue(f"{path}/other", int).submit(1)
            with pytest.raises(NotDone, match="full"):
                await imports.submit(1)
            await rows.submit(1)
            attempt.is_stopping = True
            with pytest.raises(NotDone, match="full"):
                await rows.submit(2)

        async def make_space() -> None:
            await until(lambda: sum(f"submit{rows.path}".encode() in it for it in relay.requests) >= 3)
            attempt = await rows.take(WAIT)
            assert attempt
            await attempt.done()

        await together(handle, make_space)
        assert [task.data async for task in rows.list("waiting")] == [1]


@pytest.mark.parametrize("limit", ["time_limit", "patience"])
async def test_a_wait_for_space_ends_before_the_attempt_does(dev: Dev, path: str, limit: str) -> None:
    async with Client(dev.url, timeout=540) as atomix:
        imports, rows = atomix.task_queue(f"{path}/imports", int), atomix.task_queue(f"{path}/rows", int)
        await imports.configure(
            QueueSettings(time_limit=4) if limit == "time_limit" else QueueSettings(patience=4)
        )
        await rows.configure(QueueSettings(capacity=1))
        await imports.submit(0)
        attempt = await imports.take(WAIT)
        assert attempt
        await rows.submit(1)
        if limit == "time_limit":
            await attempt.extend(3600)
        with pytest.raises(NotDone, match="full"):
            await rows.submit(2)
        assert attempt.valid_for > 0
        await attempt.done()


async def test_an_extension_prolongs_the_wait_for_space(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=540) as atomix:
        imports, rows = atomix.task_queue(f"{path}/imports", int), atomix.task_queue(f"{path}/rows", int)
        await imports.configure(QueueSettings(patience=2))
        await rows.configure(QueueSettings(capacity=1))
        await imports.submit(0)

        async def handle() -> None:
            attempt = await imports.take(WAIT)
            assert attempt
            await attempt.extend(3600)
            await rows.submit(1)
            await rows.submit(2)

        async def make_space() -> None:
            # The pauses before the second row's sixth try add up to more than three quarters of `patience`.
            await until(lambda: sum(f"submit{rows.path}".encode() in it for it in relay.requests) >= 7)
            attempt = await rows.take(WAIT)
            assert attempt
            await attempt.done()

        await together(handle, make_space)
        assert [task.data async for task in rows.list("waiting")] == [2]


async def test_a_pending_submission_lets_another_wait(dev: Dev, relay: Relay, path: str) -> None:
    async with Client(dev.url, timeout=540) as atomix, Client(relay.url, timeout=540) as far:
        imports, rows = atomix.task_queue(f"{path}/imports", int), atomix.task_queue(f"{path}/rows", int)
        await rows.configure(QueueSettings(capacity=1))
        for queue in (imports, rows):
            await queue.submit(0)
        assert await imports.take(WAIT)
        relay.own_prefix = f"POST /v1/tasks/submit{path}/other".encode()
        relay.own_response = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"

        async def first() -> None:
            await far.task_queue(f"{path}/other", int).submit(1)

        async def second() -> None:
            await until(lambda: relay.requests)
            await far.task_queue(rows.path, int).submit(2)

        async def make_space() -> None:
            await until(lambda: sum(f"submit{rows.path}".encode() in it for it in relay.requests) >= 2)
            relay.own_response = None
            attempt = await rows.take(WAIT)
            assert attempt
            await attempt.done()

        # Unlike an asyncio task, a thread doesn't inherit the handler's context.
        await together(*(partial(copy_context().run, it) for it in (first, second)), make_space)
        assert [task.data async for task in rows.list("waiting")] == [2]


async def test_a_worker_announces_its_stop_after_its_last_take(relay: Relay, path: str) -> None:
    async with Client(relay.url) as atomix:
        jobs = atomix.task_queue(path, int)
        await jobs.submit(1)

        async def handle(_: Attempt[int]) -> None:
            await until(lambda: sum(b"/tasks/take" in it for it in relay.requests) >= 2)
            worker.stop()
            await until(lambda: any(b"/tasks/stopping" in it for it in relay.requests))

        worker = jobs.worker(handle, concurrency=2)
        await worker.run()
        routes = [it.split(b"/")[3] for it in relay.requests if it.startswith(b"POST /v1/tasks/")]
        assert routes[-2:] == [b"stopping", b"done"]
