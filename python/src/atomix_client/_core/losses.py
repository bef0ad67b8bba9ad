"""Finds out promptly when a session loses a task, through one long poll for all of its grants.

The poll is only an optimization, because each renewal reports the same losses. It starts only while the
session holds a task, and isn't canceled when that task ends, so that a series of short tasks shares one poll.
"""

import asyncio
from typing import TYPE_CHECKING, Any

from .._errors import AtomixError
from .._time import milliseconds, now
from .holding import Holding
from .loop import log, spawn
from .time_limit import TimeLimits

if TYPE_CHECKING:
    from .session import Session

WAIT = 10.0
"""Maximum seconds that a server holds one poll."""
FAILURE_PAUSE = 1.0
"""Seconds between a failed poll and the next one."""
REFUSAL_PAUSE = 10.0
"""Seconds between a poll that a server refused and the next one."""
_REFUSALS = ("no-route", "needs-upgrade", "limit")
"""The error codes of a gateway that is too old or too busy. It still serves the client's other requests."""


def _is_running_task(holding: Holding) -> bool:
    return holding.slot.kind == "task" and bool(holding.grant) and not (holding.is_ended or holding.loss())


class LossListener:
    def __init__(self, session: "Session", time_limits: TimeLimits) -> None:
        self._session = session
        self._time_limits = time_limits
        self._lost: list[dict[str, Any]] = []
        self._polling: asyncio.Task[None] | None = None

    def watch(self) -> None:
        """Starts polling, if necessary, for a task that just arrived."""
        # The news of the task's loss may have overtaken the task.
        self._apply()
        if self._polling is None or self._polling.done():
            self._polling = spawn(self._poll())

    def stop(self) -> None:
        if self._polling:
            self._polling.cancel()

    async def _poll(self) -> None:
        session = self._session
        while not session.is_ended and any(map(_is_running_task, session.held())):
            wait = min(WAIT, session.validity)
            known = ",".join(str(it["grant"]) for it in self._lost)
            query = {"wait_ms": milliseconds(wait), "known": known or None}
            request = session.request("GET", "sessions/current/losses", query, accept=_REFUSALS, wait=wait)
            try:
                reply = await session.send(request, now() + wait + WAIT)
            except AtomixError as error:
                log.debug("couldn't wait for losses, so the next renewal will report them: %s", error)
                await asyncio.sleep(FAILURE_PAUSE if error.code in (None, "unavailable") else REFUSAL_PAUSE)
                continue
            if reply.is_ok:
                self._lost = reply.data["lost"]
                self._apply()
            else:
                await asyncio.sleep(REFUSAL_PAUSE)

    def _apply(self) -> None:
        if not self._lost:
            return
        causes = {it["grant"]: it["cause"] for it in self._lost}
        for holding in self._session.held():
            if cause := causes.get(holding.grant.get("grant")):
                if _is_running_task(holding):
                    # The cluster doesn't say that the time limit was the cause.
                    self._time_limits.enforce_if_near(holding)
                holding.note_verdict(cause)
