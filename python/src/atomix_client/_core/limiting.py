"""Sends requests to rate limiters, and remembers their rejections."""

import asyncio
import math
from collections.abc import Hashable, Mapping
from typing import Any
from weakref import WeakValueDictionary

from .._errors import Closed, Unavailable
from .._records import Decision, JointDecision
from .._time import milliseconds, now
from .job import STALLED, Job
from .request import Reply, Request
from .transport import Transport

MEMORY_TIME = 0.1
"""Maximum seconds that a rejection is remembered, and so that another client's `reset` can go unnoticed."""
MEMORY_SIZE = 1024
WAITERS = 32
"""The most callers that wait in the cluster with one key and rate. Each needs a connection, so others
wait locally."""
SPARE_WAIT = 30.0
"""Seconds that a request offers to wait beyond its expected turn. It limits the wait for a frozen server."""
LONGEST_WAIT = 3600.0
"""The server's limit for one request's wait, in seconds."""


def _decision(found: Mapping[str, Any]) -> Decision:
    retry_after = int(found["retry_after_ms"]) / 1000
    full_after = int(found["full_after_ms"]) / 1000 if "full_after_ms" in found else None
    return Decision(found["permitted"], int(found["remaining"]), retry_after, full_after)


def decision_of(reply: Reply) -> Decision:
    return _decision(reply.data)


def joint_decision_of(reply: Reply) -> JointDecision:
    found = reply.data
    limits = tuple(map(_decision, found["limits"]))
    return JointDecision(found["permitted"], int(found["retry_after_ms"]) / 1000, limits)


class JointAcquisition(Request):
    """A request for the permits of several limits."""

    takes_number = False

    def __init__(self, limits: list[dict[str, object]]) -> None:
        super().__init__("POST", "rate-limiters/acquire-all", body={"limits": limits})


class Acquisition(Request):
    """A request for permits, which waits in the cluster's line if its turn comes before `until`."""

    takes_number = False

    def __init__(self, path: str, query: Mapping[str, object], until: float = 0) -> None:
        super().__init__("POST", f"rate-limiters/acquire{path}", query)
        self.place = (path, *(query[name] for name in ("key", "limit", "period_ms", "burst")))
        self.until = until
        self.longest_wait = SPARE_WAIT
        self._plain_target = self.target

    def prepare(self) -> None:
        self.wait = 0 if self.is_hurried else max(0, min(self.until - now(), self.longest_wait))
        self.target = self._plain_target
        if self.wait:
            self.add_parameter(f"wait_ms={milliseconds(self.wait)}")


class Limiters:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._gates: WeakValueDictionary[object, asyncio.Semaphore] = WeakValueDictionary()
        self._waits: set[asyncio.Task[Reply | None]] = set()
        self._rejections: dict[Hashable, tuple[Reply, float]] = {}
        """The latest rejection of each call, and when it arrived."""
        self._last_reset = -math.inf

    def remember(self, call: Hashable, rejection: Reply) -> None:
        """Safe to call from any thread."""
        if len(self._rejections) >= MEMORY_SIZE:
            self._rejections.clear()
        self._rejections[call] = (rejection, now())

    def recall(self, call: Hashable) -> Decision | None:
        """Returns a recent rejection of the same call that still applies. Safe to call from any thread."""
        if self._transport.is_closed or (found := self._rejections.get(call)) is None:
            return None
        reply, arrived = found
        decision, moment = decision_of(reply), now()
        # The cluster decided between `sent` and `arrived`. Forget it early, but round the advice up.
        if reply.sent <= self._last_reset or moment >= reply.sent + min(decision.retry_after, MEMORY_TIME):
            return None
        age = moment - arrived
        full_after = None if decision.full_after is None else decision.full_after - age
        return Decision(False, decision.remaining, decision.retry_after - age, full_after)

    def note_reset(self) -> None:
        """Forgets the rejections of all requests so far, even those in flight. Safe in any thread."""
        self._last_reset = now()

    def wait(self, request: Acquisition) -> Job[Reply | None]:
        """Returns a job that waits for the permits. Its result is `None` if the request was never sent."""
        deadline = request.until + self._transport.overtime(max(0, request.until - now()))
        work = self._wait_in_turn(request, deadline)
        return Job(work, deadline - now(), lambda: request.failure(Unavailable, STALLED))

    def end_waits(self) -> None:
        for task in self._waits:
            task.cancel()

    async def _wait_in_turn(self, request: Acquisition, deadline: float) -> Reply | None:
        gate = self._gates.setdefault(request.place, asyncio.Semaphore(WAITERS))
        timer = None
        task = asyncio.current_task()
        assert task
        if gate.locked() and request.until < math.inf:
            timer = asyncio.get_running_loop().call_at(request.until, task.cancel)
        self._waits.add(task)
        try:
            async with gate:
                if timer:
                    timer.cancel()
                    timer = None
                return await self._wait(request, deadline)
        except asyncio.CancelledError:
            if self._transport.is_closed:
                raise Closed("the client is closed") from None
            if timer is None:
                raise
            timer.cancel()
            return None
        finally:
            self._waits.discard(task)

    async def _wait(self, request: Acquisition, deadline: float) -> Reply:
        while True:
            reply = await self._transport.send(request, deadline)
            decision = decision_of(reply)
            if decision.is_permitted or decision.retry_after > request.until - now():
                return reply
            request.is_in_doubt = False
            # Offer to wait for the whole turn. With short polls, a large cost could be overtaken forever.
            request.longest_wait = min(decision.retry_after + SPARE_WAIT, LONGEST_WAIT)
            if decision.retry_after > LONGEST_WAIT:
                await asyncio.sleep(SPARE_WAIT)
            await self._transport.slots.rest(request, request.until, decision.retry_after)
