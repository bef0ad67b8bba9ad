"""Lets one client's concurrent `update` calls for the same entry take turns, so that they don't conflict.

The callers wait in a line. In each round, the line reads the entry and offers it to one caller after another.
After a write, the next caller gets the value that was written, and a write that fails ends the round. Every
function runs in its own caller's thread or asyncio task, where it has that caller's context. Every update is
a write of its own, with a version and an event for watches.
"""

import asyncio
import copy
import math
from typing import TYPE_CHECKING

from .._errors import AtomixError, Conflict, Unavailable, Unknown
from .._time import now
from .job import STALLED, Job
from .loop import post, spawn
from .request import Reply

if TYPE_CHECKING:
    from .replacement import Replacement

TURN_TIME = 1.0
"""Seconds after which a line stops waiting for a caller, whose event loop or function may be blocked."""
ROUND_WRITES = 8
"""The most writes in a round. A line that never read would stay ahead of other clients, and starve them."""


class Turn:
    """One caller's place in a round. The caller runs `join` and then `answer`, and always calls `leave`."""

    def __init__(self, updates: "Updates", entry: "Replacement", *, is_retry: bool) -> None:
        self.entry = entry
        self.is_retry = is_retry
        self.is_gone = False
        self.new: Reply | None = None
        """The value that the caller wants to store, if any."""
        self.written: Reply | None = None
        """That value with its version, once it is stored."""
        self.has_timed_out = False
        self._updates = updates
        self._timeout = entry.transport.settings.timeout
        self._joined = now()
        self._line: _Line | None = None
        self._offer: Reply | Exception | None = None
        self._is_late = False
        self._verdict: bool | Exception | None = None
        self._offered = asyncio.Event()
        self._answered = asyncio.Event()
        self._settled = asyncio.Event()

    def join(self) -> Job[Reply]:
        """Returns a job that waits for this caller's turn, and provides the value to change.

        The job only times out if the line stops advancing.
        """
        return Job(
            self._join(),
            self._timeout,
            self._not_served,
            lambda: self._line.advanced if self._line else -math.inf,
        )

    def answer(self, new: Reply | None) -> Job[bool]:
        """Returns a job that passes on the caller's result, or `None` if it has nothing to store.

        The job returns `True` if the result is final, or `False` if the caller has to start again.
        """
        timeout = TURN_TIME + self._timeout
        return Job(self._answer(new), timeout, lambda: (Unknown if new else Unavailable)(STALLED))

    def leave(self) -> None:
        """Makes sure that the caller's change isn't sent from now on. Safe to call from any thread."""
        self.is_gone = True
        if not self._answered.is_set():
            post(self._answered.set)

    def _not_served(self) -> AtomixError:
        route, _ = self.entry.place
        if self._line and self._line.last_read > self._joined:
            return Conflict(f"{route}: this client's other updates of the entry took too long")
        return Unavailable(f"{route}: the entry couldn't be read on any server in time, or {STALLED}")

    async def _join(self) -> Reply:
        line = self._line = self._updates.enter(self)
        try:
            await self._offered.wait()
        finally:
            line.waiting.pop(self, None)
        if isinstance(self._offer, Exception):
            raise self._offer
        assert self._offer
        return self._offer

    async def _answer(self, new: Reply | None) -> bool:
        self.new = new
        self._answered.set()
        if self._is_late:
            # The line has moved on, so compete with it as another client would.
            await self.finish()
        await self._settled.wait()
        if isinstance(self._verdict, Exception):
            raise self._verdict
        return bool(self._verdict)

    async def ask(self, value: Reply) -> bool:
        """Lets the caller change `value`, and returns whether it answered in time."""

        def give_up() -> None:
            self._is_late = not self._answered.is_set()
            self._answered.set()

        self.offer(value)
        timer = asyncio.get_running_loop().call_later(TURN_TIME, give_up)
        await self._answered.wait()
        timer.cancel()
        return not (self._is_late or self.is_gone)

    def offer(self, offer: Reply | Exception) -> None:
        self._offer = offer
        self._offered.set()

    async def finish(self) -> None:
        """Stores the caller's value, if it has one, and tells it the outcome."""

        def check() -> None:
            if self.is_gone:
                raise Conflict("the update was canceled")

        assert isinstance(self._offer, Reply)
        try:
            if self.new:
                self.written = await self.entry.write(self._offer, self.new, check)
            self._verdict = self.new is None or self.written is not None
        except Exception as error:
            self.has_timed_out = isinstance(error, Unavailable | Unknown)
            self._verdict = False if isinstance(error, Conflict) else error
        self._settled.set()


class _Line:
    def __init__(self) -> None:
        self.waiting: dict[Turn, None] = {}
        self.last_read = -math.inf
        self.advanced = -math.inf
        """When the latest turn ended, not counting those whose writes timed out."""

    async def serve_round(self) -> None:
        # Choose the callers first, because one that writes nothing must not get a value from before its call.
        turns = list(self.waiting)
        first = turns[0]
        try:
            value = await first.entry.read()
        except Exception as error:
            for turn in turns:
                self.waiting.pop(turn, None)
                turn.offer(error if turn is first else copy.copy(error))
            return
        self.last_read = now()
        writes = 0
        for turn in turns:
            self.waiting.pop(turn, None)
            if turn.is_gone:
                continue
            if await turn.ask(value):
                await turn.finish()
            if not turn.has_timed_out:
                self.advanced = now()
            if turn.new:
                writes += 1
                if not turn.written or writes == ROUND_WRITES:
                    return
                value = turn.written


class Updates:
    """The lines of one client in one process. A line exists only while it has work."""

    def __init__(self) -> None:
        self._lines: dict[object, _Line] = {}

    def enter(self, turn: Turn) -> _Line:
        place = turn.entry.place
        if place not in self._lines:
            self._lines[place] = _Line()
            spawn(self._serve(place))
        line = self._lines[place]
        if turn.is_retry:
            # The caller has already waited in the line, and then lost to another client.
            line.waiting = {turn: None} | line.waiting
        else:
            line.waiting[turn] = None
        return line

    async def _serve(self, place: object) -> None:
        line = self._lines[place]
        try:
            while line.waiting:
                await line.serve_round()
        finally:
            del self._lines[place]
