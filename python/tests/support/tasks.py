"""Concurrency helpers for the asyncio tests. `threads.py` has the synchronous versions."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from .servers import WAIT

sleep = asyncio.sleep


async def together(*functions: Callable[[], Awaitable[object]]) -> None:
    await asyncio.gather(*(function() for function in functions))


async def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT
    while not (await result if isinstance(result := condition(), Awaitable) else result):
        assert time.monotonic() < deadline, "the condition has not come true"
        await sleep(0.05)
