"""Keeps a session alive, and builds the requests that acquire and release its grants."""

import asyncio
import math
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from .._errors import AtomixError, Denied, Lost, NotDone
from .._telemetry import is_measuring
from .._time import now
from . import direct
from .holding import ROUTES, Holding, Slot
from .loop import is_io_thread, spawn
from .losses import LossListener
from .request import NO_BODY, Poll, Reply, Request
from .survivals import Survivals
from .time_limit import TimeLimits
from .transport import ATTEMPT_TIME, Transport

CLOSING_TIME = 3.0
"""Maximum seconds that a caller waits for a grant to be released, or for a session to close."""
SESSION_GRANTS = 512
"""The most grants that the client puts in one session. By default, a server allows twice as many."""


class Session:
    def __init__(
        self, transport: Transport, opened: Reply, time_limits: TimeLimits, survivals: Survivals
    ) -> None:
        self._transport = transport
        self._survivals = survivals
        self._id: str = opened.data["session"]
        self.cluster: str | None = opened.data.get("cluster")
        self.validity: float = opened.data["valid_for_ms"] / 1000
        self.valid_until: float = opened.sent + self.validity
        self.is_ended = False
        self.is_reserved = False
        """Whether a shard member has this session to itself."""
        self.holdings: dict[Slot, Holding] = {}
        """The holding in each slot.

        A holding keeps its slot until the cluster confirms the release. Otherwise, the next caller could
        receive the old grant and its fencing token. A caller's thread may fill a free slot at any time, and
        free its own.
        """
        self.listener = LossListener(self, time_limits)
        self._last_use = now()
        self._is_closing = False
        self._inquiry: asyncio.Task[None] | None = None
        spawn(self._keep_alive())
        self._start_timers()

    def place(self, holding: Holding) -> bool:
        """Gives `holding` its slot in this session, if possible. Safe to call from any thread."""
        is_member = holding.slot.kind == "shard-member"
        if self.is_reserved or len(self.holdings) >= (1 if is_member else SESSION_GRANTS):
            return False
        if self.holdings.setdefault(holding.slot, holding) is not holding:
            return False
        # Check again, because a member and another grant may have arrived at the same time.
        if is_member:
            self.is_reserved = True
        if self.is_reserved and len(self.holdings) > 1:
            if is_member:
                self.is_reserved = False
            del self.holdings[holding.slot]
            return False
        return True

    def held(self) -> list[Holding]:
        return list(self.holdings.copy().values())

    def _start_timers(self) -> None:
        """Runs periodically, so that a caller who gets a grant doesn't have to wake the I/O thread."""
        if not self.is_ended:
            for holding in self.held():
                if holding.needs_timer:
                    holding.watch_clock(self.validity)
            asyncio.get_running_loop().call_later(min(1, self.validity / 10), self._start_timers)

    @property
    def is_suspended(self) -> bool:
        """Whether a renewal is overdue by more than one attempt. Safe to read from any thread."""
        return now() > self._renewal_time() + min(ATTEMPT_TIME, self.validity / 5)

    def _renewal_time(self) -> float:
        return self.valid_until - self.validity * 2 / 3

    def request(
        self,
        method: str,
        route: str,
        query: Mapping[str, object] | None = None,
        body: Any = NO_BODY,
        **options: Any,
    ) -> Request:
        return Request(method, route, query, body, headers={"Atomix-Session": self._id}, **options)

    async def send(self, request: Request, deadline: float, attempt_time: float = ATTEMPT_TIME) -> Reply:
        try:
            return await self._transport.send(request, deadline, min(attempt_time, self.validity / 5))
        except AtomixError as error:
            await direct.move()
            if error.code == "session-ended":
                self._end("its session expired or was ended by an operator")
            raise

    def asking(self, holding: Holding, wait: float = 0, until: float = 0) -> Request:
        """Builds the request that acquires a grant. Repeating the request returns the same grant."""
        kind, path, take, _ = holding.slot
        if kind == "membership":
            wait = 0
        request = Poll(
            "POST" if take else "PUT",
            ROUTES[kind] + path,
            holding.query,
            holding.body,
            headers={"Atomix-Session": self._id},
            accept=("held", "already-held", "lost", "refused", "waiting-period"),
            wait=wait,
            until=until,
        )
        if kind != "membership":
            request.headers["Idempotency-Key"] = take or holding.key
        if kind == "task":
            # `timing` asks how long the task has waited, which costs the server a read.
            request.headers["Prefer"] = "steps, timing" if is_measuring() else "steps"
        return request

    def polling_shards(self, path: str, version: str | None, wait: float) -> Request:
        headers = {"Atomix-Session": self._id}
        query = {"after": version}
        return Poll("POST", f"shards/poll{path}", query, headers=headers, wait=wait, until=math.inf)

    def forget(self, holding: Holding) -> None:
        if self.holdings.get(holding.slot) is holding:
            del self.holdings[holding.slot]
        holding.is_settled = holding.is_ended
        self._last_use = now()

    def give_back(self, holding: Holding, report: Request | None = None) -> asyncio.Task[None]:
        """Withdraws a request or releases a grant in the background, retrying throughout any outage.

        If `report` is given, that request is sent instead of a release.
        """
        if holding.returning is None:
            holding.returning = spawn(self._give_back(holding, report))
        return holding.returning

    async def give_back_directly(self, holding: Holding) -> None:
        """Like `give_back`, but begins on the caller's thread. Returns when that can do no more."""
        work = self._give_back(holding, None)

        def adopt() -> None:
            holding.returning = spawn(work)

        if await direct.begin(work, adopt):
            self.forget(holding)

    async def _give_back(self, holding: Holding, report: Request | None) -> None:
        try:
            if report and holding.slot.kind == "shard":
                try:
                    await self.send(report, now() + self.validity)
                except AtomixError:
                    # Otherwise, the session would keep a shard that has no handler.
                    await self.release(holding)
            elif report:
                await self._insist(report)
            else:
                if holding.slot.take and holding.grant and not holding.loss():
                    # Releasing a task succeeds even if it was lost, but a renewal reports the loss. Releases
                    # share that renewal, because its response lists all of the session's grants.
                    if not self._inquiry or self._inquiry.done():
                        self._inquiry = spawn(self._inquire())
                    await asyncio.wait([self._inquiry])
                await self.release(holding)
        except AtomixError as error:
            # A session that expires while its release is being retried doesn't make that release a loss.
            was_cut_short = self.is_ended and not self._is_closing and now() < holding.kept_until
            if (isinstance(error, Lost) or was_cut_short) and not holding.is_completing:
                holding.late_loss = "the cluster had already taken it away when it was released"
            raise
        finally:
            # If a signal handler interrupts a direct release, the holding keeps its slot for another try.
            if is_io_thread():
                self.forget(holding)

    async def _inquire(self) -> None:
        with suppress(AtomixError):
            await self.renew()

    async def release(self, holding: Holding) -> None:
        kind, path, take, _ = holding.slot
        number = holding.grant.get("grant")
        if holding.is_spent and kind == "task":
            body = {"error": "its only attempt was interrupted"}
            await self._insist(self.request("POST", f"tasks/fail{path}", {"grant": number}, body))
            return
        if take:
            if number is None:
                # The cluster may have assigned a task whose response we never received. Repeating the request
                # without a wait either ends the take or returns that task.
                reply = await self._insist(self.asking(holding))
                if reply.status != 200:
                    return
                number = reply.data["grant"]
            if kind == "item" and not holding.is_spent:
                # A 0.2.0 gateway lacks this route, so it has to count the attempt.
                with suppress(NotDone):
                    await self._insist(self.request("POST", f"queues/release{path}", {"grant": number}))
                    return
            route = "queues/fail" if kind == "item" else "tasks/release"
            await self._insist(self.request("POST", route + path, {"grant": number}))
            return
        while True:
            request = self.request(
                "DELETE", ROUTES[kind] + path, {"grant": number}, accept=("refused", "held")
            )
            # A delayed request may have acquired the grant or changed its number. The error then contains the
            # current number, so try again with that.
            number = (await self._insist(request)).problem.get("grant")
            if number is None:
                return

    async def _insist(self, request: Request) -> Reply:
        """Sends `request`, and retries until it succeeds, fails permanently or the session ends."""
        while True:
            try:
                return await self.send(request, now() + self.validity)
            except AtomixError as error:
                # A proxy that rejects a task's result must not keep the task from completing.
                is_rejected = error._is_too_large or (type(error) is NotDone and error.code is None)
                if is_rejected and request.without_result:
                    request = request.without_result("too-large" if error._is_too_large else "unencodable")
                    continue
                is_outage = error.code in (None, "unavailable", "outcome-unknown", "limit", "unauthenticated")
                if self.is_ended or not is_outage:
                    raise
            await asyncio.sleep(0.2)

    async def _keep_alive(self) -> None:
        while not self.is_ended:
            until_due = self._renewal_time() - now()
            if until_due > 0:
                await asyncio.sleep(min(1, until_due))
            elif not self.holdings and now() > self._last_use + self.validity:
                await self.close()
            else:
                try:
                    await self.renew()
                except Exception as error:
                    for holding in self.held():
                        holding.obstacle = str(error)
                    if isinstance(error, Denied) and now() > self.valid_until:
                        self._end(str(error))
                    await asyncio.sleep(0.2)

    async def renew(self) -> None:
        # Record the current grants first, because the response may not include a grant that is acquired while
        # the renewal is in flight.
        held = [holding for holding in self.held() if holding.grant]
        known = set(self.holdings.copy())
        reply = await self.send(self.request("PUT", "sessions/current"), now() + self.validity / 2)
        self.validity = reply.data["valid_for_ms"] / 1000
        self.valid_until = reply.sent + self.validity
        grants = {Slot.of(it): it for it in reply.data["grants"]}
        causes = {it["grant"]: it["cause"] for it in reply.data["lost"]}
        for holding in held:
            grant = grants.get(holding.slot)
            cause = causes.get(holding.grant["grant"])
            # A large token may be a string or a number, depending on the server.
            if (
                grant
                and not cause
                and all(str(grant.get(it)) == str(holding.grant.get(it)) for it in ("token", "member"))
            ):
                holding.confirm(grant, reply.sent, self.valid_until)
            elif cause:
                holding.note_verdict(cause)
            elif not holding.is_completing:
                holding.lose("the cluster reports it as withdrawn", "withdrawn")
            # Don't release a lost grant until its validity ends, because the application may be in the middle
            # of a step that relies on it.
            if holding.loss() and now() > holding.valid_until and not holding.slot.take:
                self.give_back(holding)
        # An aborted task holds up its group until it is released, even if the task never arrived here.
        lost = {Slot.of(it): it for it in reply.data["lost"]}
        grants |= {slot: it for slot, it in lost.items() if slot.kind == "task" and slot.take}
        for slot in grants.keys() - known:
            if slot.kind == "shard":
                # The member's poll reports this shard too.
                continue
            # A delayed request acquired this grant after its caller gave up, so release it.
            stray = Holding(slot.kind, slot.path)
            stray.slot = slot
            stray.end()
            stray.grant = grants[slot]
            if self.holdings.setdefault(slot, stray) is stray:
                self.give_back(stray)

    def _end(self, cause: str, reason: str | None = "session_ended") -> None:
        # End only once, because a request that was waiting here may now hold a grant in another session.
        if self.is_ended:
            return
        self.is_ended = True
        self.listener.stop()
        for holding in self.held():
            if holding.grant:
                holding.lose(cause, reason=reason)
                self._survivals.note(holding)

    async def close(self) -> None:
        """Closes the session, which releases its grants. If the request fails, the session will expire."""
        self._is_closing = True
        self._end("its client was closed", reason=None)
        with suppress(AtomixError):
            await self._transport.send(self.request("DELETE", "sessions/current"), now() + CLOSING_TIME, 1)
