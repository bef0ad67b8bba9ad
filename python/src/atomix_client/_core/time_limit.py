"""Takes a task away from its handler when the queue's `time_limit` is reached.

A task's validity runs out at the time limit or at the visibility timeout, and the cluster doesn't say which.
Only the time limit must cancel the handler, so the client reads the queue's settings. Unlike an extra
renewal, that read adds nothing to the Raft log, and its result still applies if an outage follows.
"""

import asyncio
from typing import NamedTuple

from .._errors import AtomixError, Unavailable
from .._time import now
from .holding import Holding
from .loop import happens, log, spawn
from .request import Reply, Request
from .transport import ATTEMPT_TIME, Transport

LOOKUP_DELAY = 0.5
"""Maximum seconds before the settings are read. A task that finishes sooner costs no extra request."""
HEAD_START = 0.1
"""Maximum seconds by which a handler is canceled early, so that it stops before the next task starts."""
HEAD_START_SHARE = 0.02
"""Caps the head start at this fraction of the limit, because the handler might still finish in time."""
LATE_DELIVERY = 1.0
"""Maximum seconds that we assume pass between the cluster starting a task's clock and the task arriving."""


class _Limit(NamedTuple):
    task: Holding
    seconds: float
    reached_at: float

    def is_near(self) -> bool:
        """Returns whether the cluster's clock may already have reached the limit."""
        return now() > max(self.reached_at - LATE_DELIVERY, self.task.valid_until)

    def enforce(self) -> None:
        # Delay the release until the cluster has also seen the limit pass. An earlier release wouldn't use up
        # an attempt.
        self.task.return_delay = max(0, self.reached_at - now()) + 1
        self.task.lose(f"it reached the queue's time limit of {self.seconds:g} s", reason="lapsed")


def _sequence(task: Holding) -> tuple[str, str | int]:
    """Identifies the attempts that must not overlap: those of one group, or else those of one task."""
    return task.slot.path, task.grant.get("group") or int(task.grant["task"])


class _Lookup(NamedTuple):
    started: float
    reply: asyncio.Task[Reply]


class TimeLimits:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._lookups: dict[str, _Lookup] = {}
        self._limits: dict[tuple[str, str | int], _Limit] = {}

    def watch(self, task: Holding) -> None:
        """Starts the clock for a task that just arrived."""
        received = now()
        # If the previous task in this sequence was delivered slowly, our clock for it started late, and its
        # successor can arrive before we cancel it. In that case, cancel it now.
        earlier = self._limits.get(_sequence(task))
        # Leave the previous task alone if a transaction is completing it. The commit also lets the next task
        # start, and that task may arrive before the commit's response.
        if earlier and not earlier.task.is_completing and earlier.is_near():
            earlier.enforce()

        def enforce() -> None:
            if not task.over.is_set():
                spawn(self._enforce(task, received))

        delay = min(LOOKUP_DELAY, max(LOOKUP_DELAY / 10, task.valid_for() / 2))
        asyncio.get_running_loop().call_later(delay, enforce)

    def enforce_if_near(self, task: Holding) -> None:
        """Gives the time limit as the cause for a task that the cluster took away at about that time."""
        limit = self._limits.get(_sequence(task))
        if limit and limit.task is task and limit.is_near():
            limit.enforce()

    async def _enforce(self, task: Holding, received: float) -> None:
        seconds = await self._limit_of(task, received)
        if seconds is None or task.over.is_set():
            return
        sequence = _sequence(task)
        limit = self._limits[sequence] = _Limit(task, seconds, received + seconds)
        due = limit.reached_at - min(HEAD_START, seconds * HEAD_START_SHARE)
        try:
            # If the limit was lowered after the delivery, the task remains valid until its original limit.
            while (left := max(due, task.valid_until) - now()) > 0:
                if await happens(task.over, left):
                    return
            limit.enforce()
        finally:
            if self._limits.get(sequence) is limit:
                del self._limits[sequence]

    async def _limit_of(self, task: Holding, since: float) -> float | None:
        while not task.over.is_set():
            try:
                limit_ms = (await self._settings(task.slot.path, since)).data.get("time_limit_ms")
            except Unavailable:
                since = now()
            except AtomixError as error:
                log.debug(
                    "can't read the time limit for %s, so the client will only notice it at a session "
                    "renewal: %s",
                    task,
                    error,
                )
                break
            else:
                return None if limit_ms is None else float(limit_ms / 1000)
        return None

    def _settings(self, path: str, since: float) -> asyncio.Task[Reply]:
        """Reads a queue's settings. All tasks that arrived before a read started share its result."""
        lookup = self._lookups.get(path)
        if lookup is None or lookup.started < since:
            sending = self._transport.send(Request("GET", f"tasks/settings{path}"), now() + 3 * ATTEMPT_TIME)
            lookup = self._lookups[path] = _Lookup(now(), spawn(sending))
            asyncio.get_running_loop().call_later(LOOKUP_DELAY, self._forget, path, lookup)
        return lookup.reply

    def _forget(self, path: str, lookup: _Lookup) -> None:
        if self._lookups.get(path) is lookup:
            del self._lookups[path]
