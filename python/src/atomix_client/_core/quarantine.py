"""Runs a task alone if it may be crashing its workers, so that it doesn't use up its neighbors' attempts."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

from .._time import now
from .holding import Holding
from .loop import happens

QUARANTINE = 30.0
"""Maximum seconds for which a worker takes no other task after it receives a suspect one."""
REMEMBERED_LOSSES = 4096


class Quarantine:
    """Decides when one worker may ask for tasks.

    Tasks that crashed together are suspected together, and are next in line together. The worker therefore
    asks for one task at a time when it starts and after a suspect task, until it gets an ordinary one.
    """

    def __init__(self) -> None:
        self._is_cautious = True
        self._turn = asyncio.Lock()
        self._asking: set[Holding] = set()
        self._suspect: Holding | None = None
        self._until = 0.0
        self._survived: deque[tuple[int, int]] = deque(maxlen=REMEMBERED_LOSSES)

    def note_loss(self, task: Holding) -> None:
        """Records that this process outlived an attempt, which therefore didn't end in a crash."""
        self._survived.append((int(task.grant["task"]), task.grant["attempt"]))

    async def take(self, task: Holding, ask: Callable[[], Awaitable[bool]]) -> bool:
        """Calls `ask` once the worker may take a task. Is canceled if a suspect task arrives meanwhile."""
        if self._is_cautious:
            async with self._turn:
                await self._sit_out()
                if self._is_cautious:
                    return await self._ask(task, ask)
        return await self._ask(task, ask)

    async def _sit_out(self) -> None:
        while self._suspect and not self._suspect.is_ended and now() < self._until:
            if self._suspect.over.is_set():
                # The task is lost, but its handler is still running.
                await asyncio.sleep(0.05)
            else:
                await happens(self._suspect.over, self._until - now())
        self._suspect = None

    async def _ask(self, task: Holding, ask: Callable[[], Awaitable[bool]]) -> bool:
        self._asking.add(task)
        try:
            if not await ask():
                return False
        finally:
            self._asking.discard(task)
        self._is_cautious = self._is_suspect(task)
        if self._is_cautious:
            self._suspect, self._until = task, now() + QUARANTINE
            # Withdraw the other requests before the handler starts, because they may already have tasks.
            if others := [it.asking for it in self._asking if it.asking and it.asking.cancel()]:
                await asyncio.wait(others)
        return True

    def _is_suspect(self, task: Holding) -> bool:
        if not task.grant.get("is_suspect"):
            return False
        id, attempt = int(task.grant["task"]), task.grant["attempt"]
        return not any((id, attempt - back) in self._survived for back in (1, 2))
