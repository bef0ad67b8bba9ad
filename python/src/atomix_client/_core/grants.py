"""Acquires and releases grants, and assigns each one to a session.

A session can have only one request for each lock. When a second thread wants the lock, the client therefore
uses a second session, and the cluster provides mutual exclusion between threads just as it does between
processes. Only one caller at a time waits in the cluster for each lock. The others queue locally behind it.

If nobody else in the client has or wants a lock, its caller skips that queue, and asks on its own thread.
Such a caller waits in the cluster in addition to the first one in the queue.
"""

import asyncio
import math
from collections.abc import Coroutine, Mapping
from typing import Any
from weakref import WeakValueDictionary

from .._errors import AtomixError, Closed, Lost, Unavailable, Unknown
from .._time import milliseconds, now
from . import direct
from .holding import Holding
from .job import LEEWAY, STALLED, Job
from .loop import is_io_thread, log, post, spawn
from .request import NO_BODY, Reply, Request
from .session import CLOSING_TIME, Session
from .survivals import Survivals
from .time_limit import TimeLimits
from .transport import Transport

POLL_TIME = 10.0
"""Maximum seconds that a single long-poll request waits for a grant."""
DIRECT_POLL_TIME = 0.25
"""The same for a request that begins on its caller's thread, where it has no slot for waits."""
DIRECT_KINDS = ("lock", "permits", "leadership", "membership")
"""The grants that a caller can acquire and release on its own thread."""
WITHDRAWAL_TIME = 1.0
"""Maximum seconds that a caller who didn't get a grant waits for the cluster to withdraw its request."""


class Grants:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._sessions: list[Session] = []
        self._opening: asyncio.Task[None] | None = None
        self._gates: WeakValueDictionary[object, asyncio.Lock] = WeakValueDictionary()
        self._waiting: set[Holding] = set()
        self._time_limits = TimeLimits(transport)
        self._survivals = Survivals()
        self._is_closed = False

    def open_sessions(self) -> list[Session]:
        """Safe to call from any thread."""
        return [session for session in self._sessions if not session.is_ended]

    def acquire(self, holding: Holding, timeout: float) -> Job[bool]:
        """Returns a job that waits for the grant, and reports whether it was acquired within `timeout`.

        If the job raises an exception, the caller must call `abandon`.
        """
        until = now() + timeout
        deadline = until + self._transport.overtime(timeout)
        work = self._acquire(holding, until if timeout else 0, deadline)
        is_direct = holding.slot.kind in DIRECT_KINDS
        return Job(work, deadline - now(), lambda: Unavailable(STALLED), is_direct=is_direct)

    async def _acquire(self, holding: Holding, until: float, deadline: float) -> bool:
        is_placed = not is_io_thread() and self._place_directly(holding)
        if not is_placed:
            await direct.move()
            self._check_open()
            if holding.is_ended:
                return False
        work = (self._ask if is_placed else self._queue)(holding, until, deadline)

        def adopt() -> None:
            holding.asking = spawn(work)
            if holding.is_ended or self._is_closed:
                holding.asking.cancel()

        if await direct.begin(work, adopt):
            # Every other outcome moves to the I/O thread.
            self._check_open()
            return True
        asking = holding.asking
        assert asking
        self._waiting.add(holding)
        try:
            await asyncio.wait([asking])
        finally:
            self._waiting.discard(holding)
        self._check_open()
        return not asking.cancelled() and asking.result()

    def _check_open(self) -> None:
        if self._is_closed:
            raise Closed("the client is closed")

    async def _queue(self, holding: Holding, until: float, deadline: float) -> bool:
        assert holding.asking
        # Callers with a zero timeout use a separate gate, so they never queue behind a waiter.
        gate = self._gates.setdefault((holding.slot, until == 0), asyncio.Lock())
        timer = None
        if 0 < until < math.inf and gate.locked():
            timer = asyncio.get_running_loop().call_at(until, holding.asking.cancel)
        async with gate:
            if timer:
                timer.cancel()
            return await self._ask(holding, until, deadline)

    async def _ask(self, holding: Holding, until: float, deadline: float) -> bool:
        try:
            return await self._poll(holding, until, deadline)
        finally:
            # After an exception on the caller's thread, `abandon` withdraws the request.
            if not holding.grant and is_io_thread() and (session := self._session_of(holding)):
                patience = min(WITHDRAWAL_TIME, deadline - now())
                await asyncio.wait([session.give_back(holding)], timeout=patience)

    async def _poll(self, holding: Holding, until: float, deadline: float) -> bool:
        while True:
            try:
                session = self._session_of(holding) or await self._place(holding, deadline)
                longest = POLL_TIME if is_io_thread() else DIRECT_POLL_TIME
                wait = max(0, min(until - now(), session.validity, longest))
                request = session.asking(holding, wait, until)
                with self._survivals.attached(request, holding.slot):
                    reply = await session.send(request, min(deadline, now() + wait + POLL_TIME))
            except AtomixError as error:
                if isinstance(error, Unavailable) and error._is_certificate_rejected:
                    if now() >= until or not self._waits_for_rotation(holding):
                        raise
                    self._transport.warn_of_rejection(error)
                elif isinstance(error, Unavailable) and now() < deadline:
                    log.warning("still waiting for %s: %s", holding, error)
                elif error.code != "session-ended":
                    raise
                continue
            if reply.status == 200 and self._accept(holding, session, reply):
                return True
            await direct.move()
            if reply.status == 200:
                # Repeating the request returns the same grant with a fresh validity.
                continue
            if reply.reason == "waiting-period":
                left = reply.problem["retry_after_ms"] / 1000
                if now() + left >= until:
                    raise request.refusal(reply)
                await asyncio.sleep(min(left, 1))
            elif reply.code == "already-held" or reply.reason == "other-parameters":
                # A delayed request from an earlier caller occupies the slot. Release it and try again.
                await session.release(holding)
            elif reply.code == "refused" and reply.reason != "key-used":
                raise request.refusal(reply)
            else:
                if holding.slot.take:
                    session.forget(holding)
                    holding.slot = Holding(holding.slot.kind, holding.slot.path).slot
                if now() >= until:
                    return False
                await self._transport.slots.rest(request, until)

    def _accept(self, holding: Holding, session: Session, reply: Reply) -> bool:
        """Records a grant, unless its response was so late that it might expire before the next renewal."""
        promised = reply.sent + reply.data["valid_for_ms"] / 1000
        kept = max(promised, session.valid_until if holding.slot.take else 0)
        if kept - now() <= session.validity / 2 or session.is_ended:
            return False
        holding.cluster = session.cluster
        holding.confirm(reply.data, reply.sent, session.valid_until)
        if session.is_ended:
            # The I/O thread has just ended the session, and may not have seen this grant.
            holding.lose("its session has ended", reason="session_ended")
        holding.watch_clock(session.validity)
        if holding.slot.kind == "task":
            self._time_limits.watch(holding)
            session.listener.watch()
        return True

    def _waits_for_rotation(self, holding: Holding) -> bool:
        """Returns whether to keep waiting after the servers rejected the client's certificate."""
        # Workers, candidates and shard members run unattended, so they also wait if they start before their
        # certificate is valid. For other callers, a client that has never worked is probably misconfigured.
        is_unattended = holding.slot.kind in ("task", "leadership", "shard-member")
        return self._transport.has_reached_cluster or is_unattended

    def _session_of(self, holding: Holding) -> Session | None:
        return next(
            (it for it in self._sessions if not it.is_ended and it.holdings.get(holding.slot) is holding),
            None,
        )

    def _place_directly(self, holding: Holding) -> bool:
        """Reserves the holding's slot from any thread, if no other caller is using or awaiting it."""
        if (holding.slot, False) in self._gates:
            return False
        sessions = self.open_sessions()
        if self._is_closed or holding.is_ended or any(holding.slot in it.holdings for it in sessions):
            return False
        return any(session.place(holding) for session in sessions)

    async def _place(self, holding: Holding, deadline: float) -> Session:
        """Reserves the holding's slot in a session that has it free, opening a new session if necessary."""
        await direct.move()
        while True:
            self._sessions = self.open_sessions()
            for session in self._sessions:
                if session.place(holding):
                    return session
            if self._opening is None or self._opening.done():
                self._opening = spawn(self._open(min(deadline, now() + POLL_TIME)))
            opening = self._opening
            await asyncio.wait([opening], timeout=min(deadline - now(), POLL_TIME) + LEEWAY / 2)
            if not opening.done():
                raise Unavailable("couldn't open a session on any server in time")
            opening.result()

    async def _open(self, deadline: float) -> None:
        settings = self._transport.settings
        body = {"ttl_ms": milliseconds(settings.session_timeout), "label": settings.label}
        request = Request("POST", "sessions", body=body | self._transport.process)
        reply = await self._transport.send(request, deadline)
        self._sessions.append(Session(self._transport, reply, self._time_limits, self._survivals))

    def abandon(self, holding: Holding) -> None:
        """Cancels the wait for a grant, or releases the grant. Doesn't block, and is safe in any thread."""

        def give_up() -> None:
            if holding.asking:
                holding.asking.cancel()
            # A holding that has a slot but no task was interrupted while it asked on its caller's thread.
            if (holding.grant or not holding.asking) and (session := self._session_of(holding)):
                if holding.return_delay:
                    asyncio.get_running_loop().call_later(holding.return_delay, session.give_back, holding)
                else:
                    session.give_back(holding)

        if not holding.is_inherited:
            holding.end()
            if not (holding.releaser or holding.is_settled):
                post(give_up)

    def release(self, holding: Holding) -> Job[None]:
        """Returns a job that does what `abandon` and `returned` do. If it raises, call `abandon`."""
        if holding.slot.kind not in DIRECT_KINDS or is_io_thread():
            self.abandon(holding)
            return self.returned(holding)
        return Job(self._release(holding), CLOSING_TIME, lambda: None, is_direct=True)

    async def _release(self, holding: Holding) -> None:
        caller = object()
        try:
            if holding.end_directly(caller) and (session := self._session_of(holding)):
                await session.give_back_directly(holding)
        finally:
            if holding.releaser is caller:
                holding.releaser = None
            self.abandon(holding)
        if not holding.is_settled:
            await direct.move()
            await self._returned(holding)

    def returned(self, holding: Holding) -> Job[None]:
        """Returns a job that waits up to `CLOSING_TIME` for the cluster to confirm an `abandon`."""
        return Job(self._returned(holding), CLOSING_TIME, lambda: None)

    async def _returned(self, holding: Holding) -> None:
        if holding.returning:
            patience = min(CLOSING_TIME, self._transport.overtime(CLOSING_TIME))
            await asyncio.wait([holding.returning], timeout=patience)

    def announce_stop(self, tasks: list[Holding]) -> None:
        """Tells the queue that the worker of `tasks` takes no more, so that no last attempt waits for it.

        This is only a hint, so failures are ignored. Doesn't block, and is safe to call from any thread.
        """

        def announce() -> None:
            for session, path in {(self._session_of(task), task.slot.path) for task in tasks}:
                if session:
                    spawn(
                        session.send(session.request("POST", f"tasks/stopping{path}"), now() + CLOSING_TIME)
                    )

        post(announce)

    def completed(self, holding: Holding) -> None:
        """Forgets a task that a transaction completed. Safe to call from any thread."""

        def forget() -> None:
            if session := self._session_of(holding):
                session.forget(holding)

        holding.end()
        post(forget)

    def report(self, holding: Holding, result: str, body: Any = NO_BODY, **query: object) -> Job[None]:
        """Returns a job that reports how an item or task ended. The cluster decides if that is too late."""
        return self._write(self._report(holding, result, body, query))

    def _write(self, work: Coroutine[Any, Any, None]) -> Job[None]:
        return Job(work, self._transport.settings.timeout, lambda: Unknown(STALLED))

    async def _report(self, holding: Holding, result: str, body: Any, query: dict[str, object]) -> None:
        try:
            session = self._owner(holding)
        finally:
            if not holding.is_inherited:
                holding.end()
        query["grant"] = holding.grant["grant"]
        route = f"{'queues' if holding.slot.kind == 'item' else 'tasks'}/{result}{holding.slot.path}"
        request = session.request("POST", route, query, body, is_write=True)
        if body is not NO_BODY and "result" in body:
            request.without_result = lambda why: session.request(
                "POST", route, query, {"dropped": why}, is_write=True
            )
        reporting = session.give_back(holding, request)
        await asyncio.wait([reporting], timeout=self._transport.overtime(0))
        if not reporting.done():
            raise Unknown(
                f"the cluster hasn't confirmed the result that you reported for {holding}; the client "
                "will keep sending it in the background"
            )
        reporting.result()

    def amend(
        self, holding: Holding, method: str, route: str, query: Mapping[str, object], body: Any = NO_BODY
    ) -> Job[None]:
        """Returns a job that modifies a grant, and updates the grant's validity from the response."""
        return self._write(self._amend(holding, method, route, query, body))

    async def _amend(
        self, holding: Holding, method: str, route: str, query: Mapping[str, object], body: Any
    ) -> None:
        session = self._owner(holding)
        request = session.request(method, route + holding.slot.path, query, body, is_write=True)
        reply = await session.send(request, now() + self._transport.settings.timeout)
        if reply.data.get("member") != holding.grant.get("member"):
            holding.lose("another client removed the member", "withdrawn")
        holding.confirm(reply.data, reply.sent, session.valid_until)

    async def refresh(self, holding: Holding) -> None:
        """Renews a grant's session ahead of schedule, to find out whether the grant is lost."""
        try:
            await self._owner(holding).renew()
        except AtomixError:
            if not holding.loss():
                raise

    def _owner(self, holding: Holding) -> Session:
        session = None if holding.is_inherited or holding.is_ended else self._session_of(holding)
        if session is None:
            raise Lost(f"lost {holding}: {holding.loss() or 'it was already released'}")
        return session

    async def close(self) -> None:
        self._is_closed = True
        for holding in self._waiting:
            self.abandon(holding)
        sessions = self.open_sessions()
        for session in sessions:
            for holding in session.held():
                if holding.is_spent:
                    holding.lose("its client was closed")
                    session.give_back(holding)
        # Wait for task results that are still in flight, because the cluster won't accept them once their
        # session is closed.
        reports = [it.returning for session in sessions for it in session.held() if it.slot.take]
        if pending := [task for task in (self._opening, *reports) if task]:
            await asyncio.wait(pending, timeout=CLOSING_TIME)
        await asyncio.gather(*(session.close() for session in self.open_sessions()))
