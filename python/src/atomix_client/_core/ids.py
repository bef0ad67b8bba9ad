"""Hands out IDs from the blocks that the cluster reserves for this process."""

import asyncio
from dataclasses import dataclass, field
from functools import lru_cache

from .._errors import Unavailable
from .job import STALLED, Job
from .request import Request
from .transport import Transport

_MAX_GENERATORS = 1024
"""The number of generators whose blocks are kept. Forgetting a block only leaves a gap in the IDs."""


@dataclass
class _Block:
    unused: range = range(0)
    reserving: asyncio.Lock = field(default_factory=asyncio.Lock)


class IdBlocks:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._block_of = lru_cache(_MAX_GENERATORS)(lambda _path: _Block())

    def next_id(self, path: str) -> Job[int]:
        return Job(self._next_id(path), self._transport.settings.timeout, lambda: Unavailable(STALLED))

    async def _next_id(self, path: str) -> int:
        block = self._block_of(path)
        # Concurrent calls wait for one reservation. With two, the lower block could arrive last.
        async with block.reserving:
            if not block.unused or self._transport.is_closed:
                # This isn't sent as a write, because a block that nobody receives has no effect.
                found = (await self._transport.call(Request("POST", f"ids/next{path}"))).data
                block.unused = range(int(found["first"]), int(found["first"]) + found["count"])
            first, block.unused = block.unused[0], block.unused[1:]
            return first
