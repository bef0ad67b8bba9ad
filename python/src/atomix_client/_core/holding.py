"""Tracks a grant on the client, from the first request until the grant is released or lost."""

import asyncio
import math
import os
import secrets
import sys
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from .._telemetry import counter
from .._time import now
from . import native
from .loop import is_io_thread, log, post
from .request import NO_BODY
from .transport import ATTEMPT_TIME

ROUTES = {
    "lock": "locks/holder",
    "permits": "semaphores/holder",
    "leadership": "elections/leader",
    "membership": "groups/members",
    "item": "queues/take",
    "shard-member": "shards/members",
    "shard": "shards/holder",
    "task": "tasks/take",
}

_count_loss = counter("atomix_client_grants_lost_total", "Locks, tasks and other grants that were lost.")


class Slot(NamedTuple):
    """Identifies a grant within a session. A session has at most one grant in each slot.

    For an item or a task, `take` is the idempotency key of the request that takes it. Otherwise it is `None`.
    """

    kind: str
    path: str
    take: str | None
    number: int | None = None
    """The grant number of a shard, because a session can own many shards at one path."""

    @classmethod
    def of(cls, grant: Mapping[str, Any]) -> "Slot":
        number = grant["grant"] if grant["kind"] == "shard" else None
        return cls(grant["kind"], grant["path"], grant.get("idempotency_key"), number)


class Holding:
    """A request for a grant, which then tracks the grant and its validity once it is acquired.

    Any thread may read the validity, or call `lose` or `end`.
    """

    def __init__(
        self, kind: str, path: str, query: Mapping[str, object] | None = None, body: Any = NO_BODY
    ) -> None:
        self.slot = Slot(kind, path, secrets.token_hex(16) if kind in ("item", "task") else None)
        self.key = secrets.token_hex(16)
        """The idempotency key that tells the cluster which requests are repeats of this one."""
        self.query = dict(query or {})
        self.body = body
        self.grant: dict[str, Any] = {}
        self.valid_until = 0.0
        self.kept_until = 0.0
        """When the grant counts as lost, unless it is renewed first.

        This is normally `valid_until`. A task is kept for as long as its session is valid, because the queue
        may still accept a late result.
        """
        self.can_lapse = True
        """Whether the grant is lost when `kept_until` passes. Otherwise, only the cluster can end it."""
        self.verdict: str | None = None
        """The cause of the loss, such as `withdrawn`, if the cluster reported it in a still-open session."""
        self.reason: str | None = None
        """The metrics' name for the cause of the loss, or `None` if the application itself caused it."""
        self.is_ended = False
        self.is_settled = False
        """Whether the cluster has responded to the release, or never will."""
        self.late_loss: str | None = None
        """The cause of a loss that the client only learned of when it released the grant."""
        self.cluster: str | None = None
        """The ID of the cluster that made the grant. A 0.2.0 gateway doesn't report it."""
        self.is_completing = False
        """Whether a transaction may have completed the task."""
        self.is_spent = False
        """Whether the application has received an item, or started a task's only allowed attempt. If so,
        abandoning it fails the attempt."""
        self.return_delay = 0.0
        """Seconds to wait before releasing an abandoned task, which delays the task's next run."""
        self.obstacle: str | None = None
        """The cause of the last failed renewal."""
        self.on_loss: Callable[[], object] = lambda: None
        self.needs_timer = False
        """Whether the grant arrived on its caller's thread, so that its session must call `watch_clock`."""
        self.releaser: object = None
        """The caller that is releasing the grant on its own thread, if any. Nobody else may release it."""
        self.asking: asyncio.Task[bool] | None = None
        self.returning: asyncio.Task[None] | None = None
        self._over: asyncio.Event | None = None
        self._loss: str | None = None
        self._pid = os.getpid()
        self._lock = native.RLock()
        self._validity = 0.0
        self._next_tick = math.inf
        self._delay = 0.0
        """Seconds for which the I/O thread was unable to run while a renewal was due."""

    def __str__(self) -> str:
        return f"the {self.slot.kind} at {self.slot.path}"

    @property
    def is_inherited(self) -> bool:
        return self._pid != os.getpid()

    @property
    def over(self) -> asyncio.Event:
        """Set once the grant is lost or ended. Made on demand, because setting it wakes the I/O thread."""
        with self._lock:
            if self._over is None:
                self._over = asyncio.Event()
                if self.is_ended or self._loss:
                    self._over.set()
            return self._over

    def loss(self) -> str | None:
        """Returns why the grant was lost, or `None` if it wasn't.

        This method checks the clock itself, so it detects an expiry even if the I/O thread is stalled.
        """
        if self.is_inherited:
            return "it belongs to the parent process, and can't be used after a fork"
        with self._lock:
            if self.grant and (late := now() - self.kept_until) >= 0:
                stall = (
                    "no server responded, the process was paused, or a C extension held the GIL for too long"
                )
                self.lose(
                    f"it expired {late:.1f} s ago without a renewal: {self.obstacle or stall}",
                    reason="lapsed",
                )
            return self._loss

    def valid_for(self) -> float:
        return 0.0 if self.loss() or self.is_ended else max(0.0, self.valid_until - now())

    def confirm(self, grant: dict[str, Any], sent: float, session_until: float) -> None:
        """Extends the validity from a response to a request sent at `sent`. A lost grant remains lost."""
        with self._lock:
            if self.loss() is None:
                self.valid_until = max(self.valid_until, sent + grant["valid_for_ms"] / 1000)
                self.kept_until = max(self.valid_until, session_until if self.slot.kind == "task" else 0)
                if not self.can_lapse:
                    self.kept_until = math.inf
                self.obstacle = None
            self.grant = {**self.grant, **grant}

    def lose(self, cause: str, verdict: str | None = None, *, reason: str | None = None) -> None:
        with self._lock:
            if self._loss is None and not self.is_ended:
                self._loss = cause
                self.verdict = verdict
                self.reason = verdict or reason
                post(self._announce)

    def note_verdict(self, cause: str) -> None:
        """Records that the cluster lists the grant as lost."""
        self.lose(f"the cluster reports it as {cause}", cause)
        if self.is_ended and not self.is_completing:
            self.late_loss = f"the cluster reports it as {cause}"

    def end(self) -> None:
        """Records that the application no longer relies on the grant."""
        with self._lock:
            self.loss()
            self.is_ended = True
        if self._over:
            post(self._over.set)

    def end_directly(self, caller: object) -> bool:
        """Like `end`, but returns whether `caller` has become the `releaser` of a grant that was intact."""
        with self._lock:
            was_ended = self.is_ended
            self.end()
            if not (was_ended or self.loss()):
                self.releaser = caller
            return self.releaser is caller

    def watch_clock(self, validity: float) -> None:
        """Runs periodically to detect an expired grant promptly, and to measure the I/O thread's delay."""
        if not self.is_ended and self.loss() is None:
            self._validity = validity
            self._delay = self._present_delay()
            # Tick at least once a second, because the loop's wait doesn't advance during system sleep.
            self._next_tick = min(now() + min(1, validity / 10), self.kept_until)
            self.needs_timer = not is_io_thread()
            if not self.needs_timer:
                asyncio.get_running_loop().call_at(self._next_tick, self.watch_clock, validity)

    def yield_to_renewal(self) -> None:
        """Pauses the calling thread so that a delayed renewal can finish.

        The I/O thread has to reacquire the GIL after each system call. If the application makes a series of C
        calls that hold the GIL, a renewal advances by only one system call per C call.

        The pause lasts no longer than the I/O thread was delayed. A cluster outage doesn't delay that
        thread's ticks, so it causes no pause.
        """
        step = sys.getswitchinterval()
        if (delay := self._present_delay()) > 2 * step:
            began = now()
            end = began + min(delay, ATTEMPT_TIME)
            while now() < end and self._is_renewal_due() and not (self.is_ended or self.loss()):
                native.sleep(step)
            self._delay = 0
            # If the I/O thread didn't tick even during this pause, it is blocked on something other than the
            # GIL, and pausing again wouldn't help.
            if self._next_tick < began:
                self._next_tick = math.inf

    def _is_renewal_due(self) -> bool:
        return self.kept_until - now() < self._validity * 2 / 3

    def _present_delay(self) -> float:
        return self._delay + max(0, now() - self._next_tick) if self._is_renewal_due() else 0

    def _announce(self) -> None:
        self.over.set()
        self.on_loss()
        if self.grant:
            log.warning("lost %s: %s", self, self._loss)
            if self.reason:
                _count_loss(1, {"reason": self.reason})
