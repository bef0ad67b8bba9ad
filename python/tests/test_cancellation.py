import asyncio

import pytest

from atomix_client import AsyncClient, Lost
from tests.support.servers import SHORT, WAIT, Dev


async def test_a_cancellation_leaves_no_grant_and_mixes_no_answers(atomix: AsyncClient, path: str) -> None:
    lock = atomix.lock(path)
    table = atomix.map(f"{path}/map", str)
    jobs = atomix.task_queue(f"{path}/jobs", int)
    await asyncio.gather(table.put("a", "a"), table.put("b", "b"), jobs.submit(1))

    async def hold() -> None:
        async with lock:
            await asyncio.Event().wait()

    async def take() -> None:
        attempt = await jobs.take()
        assert attempt
        async with attempt:
            await asyncio.Event().wait()

    for step in range(40):
        tasks = [asyncio.create_task(work) for work in (hold(), hold(), take(), table.get("a"))]
        await asyncio.sleep(step / 1500)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert all(task.cancelled() for task in tasks[:3])
        assert await table.get("b") == "b"
    await lock.acquire(timeout=WAIT)
    attempt = await jobs.take(WAIT)
    assert attempt and attempt.number == 1


async def test_a_loss_cancels_the_block_and_nothing_after_it(dev: Dev, path: str) -> None:
    async with AsyncClient(dev.url, session_timeout=SHORT) as atomix:
        with pytest.raises(Lost, match="revoked"):
            async with atomix.lock(path):
                dev.revoke(path)
                await asyncio.Event().wait()
        await atomix.lock(path).acquire(timeout=WAIT)


def test_a_client_outlasts_an_event_loop(dev: Dev, path: str) -> None:
    atomix = AsyncClient(dev.url)
    assert [asyncio.run(atomix.number(path).add()) for _ in range(2)] == [1, 2]
    asyncio.run(atomix.close())
