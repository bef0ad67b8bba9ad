"""Concurrency helpers for the asyncio tests. `threads.py` has the synchronous versions."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextvars import copy_context

from .servers import WAIT

sleep = asyncio.sleep


async def together(*functions: Callable[[], Awaitable[object]]) -> None:
    await asyncio.gather(*(function() for function in functions))


def prepare(function: Callable[[], Awaitable[object]]) -> Callable[[], Awaitable[object]]:
    """Stands for work that is started now, but only gets to call `function` when the result is called."""
    context = copy_context()

    async def call() -> object:
        return await function()

    return lambda: context.run(asyncio.create_task, call())


async def in_thread(function: Callable[[], Awaitable[object]]) -> None:
    """Calls `function` in a thread that inherits nothing."""

    async def call() -> None:
        await function()

    await asyncio.get_running_loop().run_in_executor(None, lambda: asyncio.run(call()))


async def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT
    while not (await result if isinstance(result := condition(), Awaitable) else result):
        assert time.monotonic() < deadline, "the condition has not come true"
        await sleep(0.05)
