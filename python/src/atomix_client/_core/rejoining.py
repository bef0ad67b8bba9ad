"""Keeps a client in a group by rejoining whenever its session expires."""

import asyncio
import math
from typing import Any

from .._errors import AtomixError, Closed, Lost, Unavailable, Unknown
from .._time import now
from .grants import Grants
from .holding import Holding
from .job import STALLED, Job
from .loop import happens, log, post, spawn
from .request import Request
from .session import CLOSING_TIME
from .transport import Transport

PAUSE = 1.0
"""Seconds between attempts to rejoin."""
FAILOVER_GRACE = 5.0
"""Maximum seconds by which leader changes can postpone a session's expiry."""


class Rejoining:
    """One group member across all of its sessions. Only the I/O thread modifies this object."""

    def __init__(self, transport: Transport, grants: Grants, path: str, body: dict[str, Any]) -> None:
        self._transport = transport
        self._grants = grants
        self._path = path
        self._body = body
        self._keeper: asyncio.Task[None] | None = None
        self._writing = asyncio.Lock()
        self._end_cause = "it left the group"
        self.over = asyncio.Event()
        """Set once the member is out of the group and won't rejoin."""
        self.holding = self._new_holding()
        """The most recent membership."""

    def _new_holding(self) -> Holding:
        holding = Holding("membership", self._path, body=self._body)
        # Don't expire the membership locally. Only the cluster can tell us whether the session expired or the
        # member was removed.
        holding.can_lapse = False
        return holding

    def start(self) -> None:
        """Starts maintaining the membership. Call this from any thread, once `holding` is acquired."""

        def begin() -> None:
            self._keeper = spawn(self._keep(), self.over.set)

        post(begin)

    def stop(self) -> None:
        """Leaves the group. Doesn't block, and is safe to call from any thread."""
        post(lambda: self._keeper and self._keeper.cancel())
        # Release the membership here too, because a task that is canceled before it starts never runs its
        # `finally` block.
        self._grants.abandon(self.holding)

    def stopped(self) -> Job[None]:
        """Returns a job that waits briefly for the cluster to remove the member after `stop`."""
        return Job(self._stopped(), CLOSING_TIME, lambda: None)

    async def _stopped(self) -> None:
        await self.over.wait()
        # Yield once, because `abandon` starts the release in a callback.
        await asyncio.sleep(0)
        await self._grants.returned(self.holding)

    async def _keep(self) -> None:
        try:
            while True:
                await self.holding.over.wait()
                if self.holding.is_ended:
                    return
                self._grants.abandon(self.holding)
                if self.holding.verdict not in (None, "lapsed"):
                    raise Lost("it was removed, or another client joined with its ID")
                await self._rejoin()
                log.info("rejoined the group at %s as %s", self._path, self.holding.grant["member"])
        except Lost as error:
            self._end_cause = str(error)
            log.warning("this member won't rejoin the group at %s: %s", self._path, error)
        except Closed:
            self._end_cause = "its client was closed"
        finally:
            self._grants.abandon(self.holding)

    async def _rejoin(self) -> None:
        # A verdict means that the session was still open. In that case our own release deleted the member's
        # entry, so a missing entry doesn't prove that someone else removed it.
        may_have_left = self.holding.verdict is not None
        while True:
            try:
                if self._body["id"] is not None:
                    await self._await_own_id(may_have_left)
                may_have_left = True
                if await self._join():
                    return
            except (Closed, Lost):
                raise
            except AtomixError as error:
                log.warning("still trying to rejoin the group at %s: %s", self._path, error)
            await asyncio.sleep(PAUSE)

    async def _await_own_id(self, may_have_left: bool) -> None:
        """Returns once joining would neither displace a live member nor undo a removal."""
        settings = self._transport.settings
        until = math.inf
        while True:
            request = Request("GET", f"groups/members{self._path}")
            members = (await self._transport.send(request, now() + settings.timeout)).data["members"]
            own = next((it for it in members if it["id"] == self._body["id"]), None)
            if own is None and not may_have_left:
                raise Lost("it was removed while its session was interrupted")
            if own is None or not own["is_alive"]:
                return
            # The live member may be our own, because a session that an operator closed keeps its member for
            # one more session timeout. Wait before concluding that another client took the ID.
            until = min(until, now() + 2 * settings.session_timeout + FAILOVER_GRACE)
            if now() >= until:
                raise Lost("another client joined with its ID")
            await asyncio.sleep(PAUSE)

    async def _join(self) -> bool:
        holding = self._new_holding()
        try:
            # Limit the wait, so that after a long outage we check again whether the ID is still free.
            if await self._grants.acquire(holding, self._transport.settings.session_timeout):
                self.holding = holding
        finally:
            if self.holding is not holding:
                self._grants.abandon(holding)
        return self.holding is holding

    def set_data(self, data: Any) -> Job[None]:
        timeout = self._transport.settings.timeout
        return Job(self._set_data(data, now() + timeout), timeout, lambda: Unknown(STALLED))

    async def _set_data(self, data: Any, deadline: float) -> None:
        async with self._writing:
            failure: type[AtomixError] = Unavailable
            while await self._is_joined_by(deadline):
                holding, before = self.holding, self._body
                # Check the membership first. If the member was removed or replaced, the cluster would treat
                # the new data as a request to join again.
                await self._grants.refresh(holding)
                if holding.loss():
                    continue
                # Save the new data before sending it. A write with an unknown outcome may have taken effect,
                # and a rejoin must not undo it.
                self._body = {**before, "data": data}
                try:
                    await self._grants.amend(holding, "PUT", "groups/members", {}, self._body)
                except AtomixError as error:
                    if not holding.loss():
                        if not isinstance(error, Unknown):
                            self._body = before
                        raise
                if not holding.loss():
                    return
                failure = Unknown
            raise failure(f"the member has not yet rejoined the group at {self._path}")

    async def _is_joined_by(self, deadline: float) -> bool:
        while self.holding.loss() or self.holding.is_ended:
            if await happens(self.over, 0.1):
                raise Lost(f"lost {self.holding}: {self._end_cause}")
            if now() >= deadline:
                return False
        return True
