"""Runs scopes as asyncio tasks. `blocking_runtime.py` has the same items for threads."""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, closing
from typing import Any


class Scope:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def next(self) -> Any:
        return json.loads(await self._reader.readline())

    def send(self, message: object) -> None:
        self._writer.write(json.dumps(message).encode() + b"\n")


@asynccontextmanager
async def open_scope(runner: str, **greeting: object) -> AsyncIterator[Scope]:
    reader, writer = await asyncio.open_connection(*runner.split(":"), limit=1 << 20)
    with closing(writer):
        scope = Scope(reader, writer)
        scope.send(greeting)
        yield scope


def run_callers(caller: Callable[[], Coroutine[Any, Any, object]]) -> None:
    async def run() -> None:
        tasks = []
        while await asyncio.to_thread(sys.stdin.readline):
            tasks.append(asyncio.create_task(caller()))

    asyncio.run(run())
