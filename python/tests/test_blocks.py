"""Leaving a `with` block releases its own grant, and never the grant of a block that is still running."""

import asyncio
import random
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from itertools import permutations
from typing import Any

import pytest

from atomix_client import AsyncClient, Client, Grant
from tests.support.servers import until


@pytest.mark.parametrize("has_bare_calls", [False, True])
def test_blocks_may_change_their_threads(
    atomix: Client, path: str, stack: ExitStack, has_bare_calls: bool
) -> None:
    semaphore = atomix.semaphore(path, 100)
    threads = [stack.enter_context(ThreadPoolExecutor(1)) for _ in range(2)]

    @contextmanager
    def plain() -> Iterator[Grant]:
        with semaphore as grant:
            yield grant

    @contextmanager
    def stacked() -> Iterator[Grant]:
        with ExitStack() as inner:
            yield inner.enter_context(semaphore)

    for seed in range(8):
        dice = random.Random(seed)
        waiting: list[Any] = [plain(), plain(), stacked(), stacked(), *[semaphore] * (3 * has_bare_calls)]
        dice.shuffle(waiting)
        running: list[tuple[Any, Grant]] = []
        while waiting or running:
            thread = dice.choice(threads)
            if waiting and (not running or dice.random() < 0.6):
                block = waiting.pop()
                running.append((block, thread.submit(block.__enter__).result()))
            else:
                block, grant = running.pop(dice.randrange(len(running)))
                thread.submit(block.__exit__, None, None, None).result()
                assert block is semaphore or not grant.is_valid, seed
            assert all(grant.is_valid for _, grant in running), seed
        until(lambda: not semaphore.holders())


def test_the_blocks_of_one_thread_may_overlap(atomix: Client, path: str) -> None:
    semaphore = atomix.semaphore(path, 3)
    with semaphore as outer:
        with ExitStack() as stack:
            with semaphore as first:
                second = stack.enter_context(semaphore)
            assert second.is_valid and not first.is_valid
        assert outer.is_valid and not second.is_valid
    older, newer = ExitStack(), ExitStack()
    first, second = older.enter_context(semaphore), newer.enter_context(semaphore)
    older.pop_all().close()
    assert second.is_valid and not first.is_valid
    newer.close()
    assert not second.is_valid


def test_a_bare_block_ends_beside_running_ones(atomix: Client, path: str) -> None:
    semaphore = atomix.semaphore(path, 3)
    with semaphore as plain, ExitStack() as outer:
        stacked = outer.enter_context(semaphore)
        with ExitStack() as inner:
            pushed = semaphore.__enter__()
            inner.push(semaphore)
        assert not pushed.is_valid
        hooks: list[Any] = [semaphore.__enter__, lambda: semaphore.__exit__(None, None, None)]
        hooked, _ = [hook() for hook in hooks]
        assert plain.is_valid and stacked.is_valid and not hooked.is_valid


async def test_blocks_may_change_their_tasks(atomix: AsyncClient, path: str) -> None:
    semaphore = atomix.semaphore(path, 3)

    @asynccontextmanager
    async def block() -> AsyncIterator[Any]:
        async with AsyncExitStack() as stack:
            yield await stack.enter_async_context(semaphore)

    for order in permutations(range(3)):
        blocks = [block() for _ in order]
        grants = await asyncio.gather(*(it.__aenter__() for it in blocks))
        for count, number in enumerate(order, 1):
            await asyncio.create_task(blocks[number].__aexit__(None, None, None))
            assert {it for it in order if grants[it].is_valid} == set(order[count:])
