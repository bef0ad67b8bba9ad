"""A guard follows its holder through asyncio's ways of running code in another task."""

import asyncio
from unittest.mock import create_autospec

import pytest

from atomix_client import AsyncClient, Client, Lost
from atomix_client.aio import Lock
from tests.faces.test_fencing import is_blocked, lose, take
from tests.support.servers import WAIT, Dev


async def test_a_guard_fences_the_code_that_asked_for_it(atomix: AsyncClient, dev: Dev, path: str) -> None:
    add, lock, jobs = atomix.number(f"{path}/n").add, atomix.lock(path), atomix.task_queue(f"{path}/t", int)
    await jobs.submit(1)
    for acquire in (lock.acquire, lock.try_acquire, jobs.take):
        for run in (lambda it: asyncio.wait_for(it, WAIT), asyncio.create_task):
            guard = await run(acquire())
            assert guard
            lose(guard)
            assert await is_blocked(add)
            with Client(dev.url) as blocking, pytest.raises(Lost):
                await asyncio.to_thread(blocking.number(f"{path}/n").add)
            await asyncio.shield(guard.release())
            await asyncio.gather(add())


async def test_a_write_beside_a_tasks_result_is_fenced(atomix: AsyncClient, path: str) -> None:
    number = atomix.number(f"{path}/n")
    attempt = await take(atomix, f"{path}/t")
    lose(attempt)
    added, _ = await asyncio.gather(number.add(), attempt.done(), return_exceptions=True)
    assert isinstance(added, Lost) and await number.get() == 0


async def test_the_code_after_a_lost_term_can_start_tasks(atomix: AsyncClient, path: str) -> None:
    add = atomix.number(f"{path}/n").add
    with pytest.raises(Lost):
        async for term in atomix.election(path).terms():
            lose(term)
            await asyncio.gather(add())
    assert await asyncio.create_task(add()) == 1


async def test_a_mock_of_a_lock_can_be_awaited() -> None:
    await create_autospec(Lock, instance=True).acquire()
