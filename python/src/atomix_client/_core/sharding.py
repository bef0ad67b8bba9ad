"""Keeps a shard member joined, and polls for the shards that it must start and stop.

A member has a session to itself. The cluster ends the session of a member that ignores a revocation, and that
must not cost the client its locks. Closing the session also releases any shard whose poll was canceled.
"""

import asyncio
import math
from collections import deque
from typing import Any

from .._errors import AtomixError, Lost, Unavailable
from .._time import now
from .grants import POLL_TIME, Grants
from .holding import ROUTES, Holding, Slot
from .loop import happens, log, post, spawn
from .request import Reply
from .session import CLOSING_TIME, Session
from .transport import Transport

WAIT = 3.0
"""Maximum seconds that a poll waits. A frozen server delays a request to stop by this plus one attempt, and
the cluster allows a member 5 seconds beyond its stop timeout."""
PAUSE = 5.0
"""Seconds between attempts while the cluster is full."""


class ShardHolding(Holding):
    """One period of owning a shard."""

    def __init__(self, session: Session, grant: dict[str, Any], stop_timeout: float) -> None:
        super().__init__("shard", grant["path"])
        self.slot = Slot.of(grant)
        self.cluster = session.cluster
        self.stopping = asyncio.Event()
        """Set once the handler should return."""
        self._session = session
        self._stop_timeout = stop_timeout
        session.holdings[self.slot] = self

    def __str__(self) -> str:
        return f"the shard {self.grant.get('shard')} at {self.slot.path}"

    def confirm(self, grant: dict[str, Any], sent: float, session_until: float) -> None:
        super().confirm(grant, sent, session_until)
        if grant["is_stopping"]:
            self.stop()

    def stop(self) -> None:
        """Asks the handler to return, and takes the shard away from it after the stop timeout."""
        if not self.stopping.is_set() and self._stop_timeout < math.inf:
            cause = "its handler didn't return within the stop timeout"
            asyncio.get_running_loop().call_later(self._stop_timeout, self.lose, cause)
        self.stopping.set()

    def fail(self, error: str) -> None:
        """Releases the shard and reports why its handler failed. Safe to call from any thread."""
        route, query = f"shards/fail{self.slot.path}", {"grant": self.slot.number}
        report = self._session.request("POST", route, query, {"error": error})
        self.end()
        post(lambda: self._session.give_back(self, report))

    def end(self) -> None:
        super().end()
        post(self.stopping.set)

    def _announce(self) -> None:
        self.stopping.set()
        super()._announce()


class Participation:
    """One shard member across all of its sessions. Its coroutines run on the I/O thread."""

    def __init__(self, path: str, body: dict[str, Any], stop_timeout: float) -> None:
        self._path = path
        self._body = body
        self._stop_timeout = stop_timeout
        self._session: Session | None = None
        self._membership: Holding | None = None
        self._shards: list[ShardHolding] = []
        self._stopping = asyncio.Event()
        self._is_restart = True
        self.arrivals: deque[ShardHolding] = deque()
        """The shards whose handlers the application's thread has yet to start."""
        self.changed = asyncio.Event()
        """Set after an arrival, and when the member is done."""
        self.is_done = False
        self.error: BaseException | None = None

    def start(self, transport: Transport, grants: Grants) -> None:
        """Joins in the background. Safe to call from any thread."""
        self._transport, self._grants = transport, grants
        post(lambda: spawn(self._run()))

    def stop(self, is_restart: bool) -> None:
        """Asks all handlers to return, and leaves. Safe to call from any thread or from a signal handler."""

        def begin() -> None:
            if not self._stopping.is_set():
                self._is_restart = is_restart
                self._stopping.set()

        post(begin)

    def abort(self, cause: str, is_restart: bool) -> None:
        """Like `stop`, but takes the shards away from their handlers immediately."""

        def drop() -> None:
            for shard in self._shards:
                shard.lose(cause)

        self.stop(is_restart)
        post(drop)

    def close(self) -> None:
        """Aborts, and releases the shards whose handlers will never start. Safe to call from any thread."""

        def drain() -> None:
            while self.arrivals:
                self._grants.abandon(self.arrivals.popleft())

        self.abort("its member has stopped", is_restart=True)
        post(drain)

    async def wait(self, timeout: float) -> None:
        """Waits for an arrival or for the member to be done."""
        if not (self.arrivals or self.is_done):
            self.changed.clear()
            await happens(self.changed, timeout)

    async def _run(self) -> None:
        working = spawn(self._work(), self._stopping.set)
        await self._stopping.wait()
        # After a handoff, the polls continue until the member has left, and release any shard that still
        # arrives. Before a restart, they would only acquire the released shards again.
        if self._is_restart or not self._session:
            working.cancel()
        # Leave first for a handoff, so that each shard moves as soon as its own handler returns.
        if self._membership and not (self._is_restart and self._session):
            self._grants.abandon(self._membership)
        for shard in self._shards:
            shard.stop()
        for shard in self._shards.copy():
            await shard.over.wait()
        await asyncio.wait([spawn(self._leave(working))], timeout=CLOSING_TIME)
        self.is_done = True
        self.changed.set()

    async def _leave(self, working: asyncio.Task[None]) -> None:
        # A handler that has lost its shard may be in the middle of a step that relies on the validity.
        while any(not shard.is_ended and now() < shard.valid_until for shard in self._shards):
            await asyncio.sleep(0.05)
        working.cancel()
        session, membership = self._session, self._membership
        if session and membership and not session.is_ended:
            query = {"grant": membership.grant["grant"], "restart": True}
            restart = session.request("DELETE", ROUTES["shard-member"] + self._path, query)
            membership.end()
            # This only sends the request if a handoff hasn't already begun.
            await asyncio.wait([session.give_back(membership, restart)], timeout=CLOSING_TIME)
            await session.close()

    async def _work(self) -> None:
        try:
            while not self._stopping.is_set():
                if session := await self._join():
                    await self._follow(session)
        except Exception as error:
            if not self._stopping.is_set():
                # Log the error, because an application that runs the member in the background may never check
                # its result.
                log.error("the shard member at %s is stopping because of an error: %r", self._path, error)
                self.error = error

    async def _join(self) -> Session | None:
        self._session = None
        membership = self._membership = Holding("shard-member", self._path, body=self._body)
        # Only the shards depend on the clock. If the session survives an outage, so does the membership.
        membership.can_lapse = False
        try:
            if await self._grants.acquire(membership, math.inf):
                self._session = self._grants._session_of(membership)
        except AtomixError as error:
            await self._endure(error)
        return self._session

    async def _follow(self, session: Session) -> None:
        """Polls until the session ends or the member has left."""
        version, state, newest = None, "active", 0
        while not session.is_ended:
            request = session.polling_shards(self._path, version, min(WAIT, session.validity / 3))
            try:
                reply = await session.send(request, now() + request.wait + POLL_TIME)
            except AtomixError as error:
                await self._endure(error)
                continue
            # If the response was delayed, a new shard might expire before the next renewal.
            promises = [it["valid_for_ms"] / 1000 for it in reply.data["shards"] if it["grant"] > newest]
            if session.is_ended or (promises and reply.sent + min(promises) - now() < session.validity / 3):
                continue
            if reply.data["version"] != version:
                newest = self._apply(session, reply, newest)
            if reply.data["state"] == "left":
                raise Lost(f"the member was removed from the shards at {self._path}, or they were deleted")
            if reply.data["state"] == "standby" != state:
                name = self._body["name"]
                log.warning("another process is the member %s at %s, so this one waits", name, self._path)
            version, state = reply.data["version"], reply.data["state"]
            await self._transport.slots.rest(request, math.inf)

    async def _endure(self, error: AtomixError) -> None:
        """Raises `error`, unless the member should try again."""
        if isinstance(error, Unavailable) or error.code == "full":
            log.warning("the shard member at %s will try again: %s", self._path, error)
            await asyncio.sleep(PAUSE if error.code == "full" else 0.2)
        elif error.code != "session-ended":
            raise error

    def _apply(self, session: Session, reply: Reply, newest: int) -> int:
        """Applies a poll's response. `newest` and the result are the highest grant number seen so far."""
        self._shards = [shard for shard in self._shards if not shard.is_ended]
        owned = {grant["grant"]: grant for grant in reply.data["shards"]}
        lost = {grant["grant"]: grant for grant in reply.data["lost"]}
        for shard in self._shards:
            if session.holdings.get(shard.slot) is not shard:
                continue
            if grant := owned.get(shard.slot.number):
                shard.confirm(grant, reply.sent, session.valid_until)
            else:
                verdict = lost.get(shard.slot.number, {}).get("cause", "withdrawn")
                shard.lose(f"the cluster reports it as {verdict}", verdict)
        for number, grant in (owned | lost).items():
            if number > newest:
                self._receive(session, grant, reply.sent, is_lost=number in lost)
        return max([newest, *owned, *lost])

    def _receive(self, session: Session, grant: dict[str, Any], sent: float, is_lost: bool) -> None:
        shard = ShardHolding(session, grant, self._stop_timeout)
        if is_lost or grant["is_stopping"] or self._stopping.is_set():
            shard.grant = grant
            shard.kept_until = math.inf
            self._grants.abandon(shard)
        else:
            shard.confirm(grant, sent, session.valid_until)
            shard.watch_clock(session.validity)
            self._shards.append(shard)
            self.arrivals.append(shard)
            self.changed.set()
