"""Combines one client's concurrent `update` calls for the same entry, so that they don't conflict.

The callers wait in a line. In each round, the line reads the entry once, passes the value from caller to
caller, and writes the last result. Every function runs in its own caller's thread or asyncio task, where it
has that caller's context. If the write fails, the callers start again, as they would after a conflict.
"""

import asyncio
import copy
import math
from typing import TYPE_CHECKING

from .._errors import AtomixError, Conflict, NotDone, Unavailable, Unknown
from .._time import now
from .job import STALLED, Job
from .loop import post, spawn
from .request import Reply, Request

if TYPE_CHECKING:
    from .replacement import Replacement

ROUND_TIME = 0.05
"""Seconds after which a round serves no more callers. Other clients would often interrupt a long one."""
TURN_TIME = 1.0
"""Seconds after which a line stops waiting for a caller, whose event loop or function may be blocked."""


class Turn:
    """One caller's place in a round. The caller runs `join` and then `answer`, and always calls `leave`."""

    def __init__(self, updates: "Updates", entry: "Replacement", *, is_alone: bool) -> None:
        self.entry = entry
        self.is_alone = is_alone
        """Whether this caller needs its own write, to find out whose value the cluster rejected."""
        self.terms = object() if is_alone else entry.terms
        self.is_gone = False
        self.new: Reply | None = None
        """The value that the caller wants to store, if any."""
        self._updates = updates
        self._timeout = entry.transport.settings.timeout
        self._joined = now()
        self._line: _Line | None = None
        self._offer: Reply | Exception | None = None
        self._is_stored_value = False
        """Whether the caller got the value that was read, rather than another caller's result."""
        self._is_late = False
        self._verdict: bool | Exception | None = None
        self._offered = asyncio.Event()
        self._answered = asyncio.Event()
        self._settled = asyncio.Event()

    def join(self) -> Job[Reply]:
        """Returns a job that waits for this caller's turn, and provides the value to change."""
        return Job(self._join(), self._timeout, self._not_served)

    def answer(self, new: Reply | None) -> Job[bool]:
        """Returns a job that passes on the caller's result, or `None` if it has nothing to store.

        The job returns `True` if the result is final, or `False` if the caller has to start again.
        """
        timeout = ROUND_TIME + TURN_TIME + self._timeout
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
            if not (new and self._is_stored_value):
                return self._is_stored_value
            assert isinstance(self._offer, Reply)
            await _write(self._offer, [self])
        await self._settled.wait()
        if isinstance(self._verdict, Exception):
            raise self._verdict
        return bool(self._verdict)

    async def ask(self, value: Reply, *, is_stored_value: bool) -> bool:
        """Lets the caller change `value`, and returns whether it answered in time."""

        def give_up() -> None:
            self._is_late = not self._answered.is_set()
            self._answered.set()

        self._is_stored_value = is_stored_value
        self.offer(value)
        timer = asyncio.get_running_loop().call_later(TURN_TIME, give_up)
        await self._answered.wait()
        timer.cancel()
        return not (self._is_late or self.is_gone)

    def offer(self, offer: Reply | Exception) -> None:
        self._offer = offer
        self._offered.set()

    def settle(self, verdict: bool | Exception) -> None:
        self._verdict = verdict
        self._settled.set()


class _Line:
    def __init__(self) -> None:
        self.waiting: dict[Turn, None] = {}
        self.last_read = -math.inf

    async def serve_round(self) -> None:
        # Choose the callers first, because one that writes nothing must not get a read from before its call.
        first = next(iter(self.waiting))
        turns = [turn for turn in self.waiting if turn.terms == first.terms]
        try:
            old = value = await first.entry.read()
        except Exception as error:
            for turn in turns:
                self.waiting.pop(turn, None)
                turn.offer(error if turn is first else copy.copy(error))
            return
        self.last_read = now()
        served: list[Turn] = []
        for turn in turns:
            self.waiting.pop(turn, None)
            if not turn.is_gone and await turn.ask(value, is_stored_value=value is old):
                value = turn.new or value
                if value is old:
                    turn.settle(True)
                else:
                    # Even a caller that raised an exception has to wait, because it saw an unwritten value.
                    served.append(turn)
            if now() > self.last_read + ROUND_TIME:
                break
        if served:
            await _write(old, served)


async def _write(old: Reply, turns: list[Turn]) -> None:
    """Stores the last value that `turns` produced, and tells each of them the outcome."""
    writers = [turn for turn in turns if turn.new]
    last = writers[-1]
    assert last.new

    def check(request: Request) -> None:
        # Once the write may have been applied, the remaining callers need its outcome.
        if (all if request.is_in_doubt else any)(turn.is_gone for turn in writers):
            raise Conflict("the update was canceled")

    try:
        is_written = await last.entry.write(old, last.new, check)
    except Exception as error:
        for turn in turns:
            if isinstance(error, Conflict) or not turn.new:
                turn.settle(False)
            else:
                turn.settle(error if len(writers) == 1 else _share(error, turn))
    else:
        for turn in turns:
            turn.settle(is_written)


def _share(error: Exception, turn: Turn) -> bool | Exception:
    """Returns what the failure of a combined write means for one of its callers."""
    if type(error) is NotDone:
        # The cause may be another caller's value, for example because it is too large.
        turn.is_alone = True
        return False
    own = copy.copy(error)
    if isinstance(error, Unknown) and isinstance(own, Unknown):
        own._request = error._request and turn.entry.adopt(error._request)
    return own


class Updates:
    """The lines of one client in one process. A line exists only while it has work."""

    def __init__(self) -> None:
        self._lines: dict[object, _Line] = {}

    def enter(self, turn: Turn) -> _Line:
        place = turn.entry.place
        if place not in self._lines:
            self._lines[place] = _Line()
            spawn(self._serve(place))
        self._lines[place].waiting[turn] = None
        return self._lines[place]

    async def _serve(self, place: object) -> None:
        line = self._lines[place]
        try:
            while line.waiting:
                await line.serve_round()
        finally:
            del self._lines[place]
