"""Locks, semaphores, elections and groups."""

import weakref
from collections.abc import AsyncIterator
from typing import Any, Generic

from .._codec import Codec, V, decoded
from .._core.holding import ROUTES, Holding
from .._core.link import Link
from .._core.request import Request
from .._records import Contender, Leader, Member
from .._time import Duration
from ._grant import Claim, Grant, Guard
from ._handle import Handle, write
from ._rejoining import RejoiningMembership
from ._watch import Watch, watch_states


class _Contended(Handle):
    _kind: str

    async def holders(self) -> list[Contender]:
        """Returns the sessions that currently hold this lock or permits of this semaphore."""
        return await self._contenders("holders")

    async def waiters(self) -> list[Contender]:
        """Returns the sessions that are waiting for this lock or semaphore, in queue order.

        If several threads or asyncio tasks are waiting through the same client, only the first is listed. The
        others wait inside that client, so the cluster doesn't know about them.
        """
        return await self._contenders("waiters")

    async def _contenders(self, role: str) -> list[Contender]:
        found = await self._find(ROUTES[self._kind])
        if found is None:
            # The cluster deletes a semaphore when no client is using it.
            return []
        return [Contender(it["session"], it.get("token"), it["is_revoked"]) for it in found[role]]


class Lock(_Contended, Claim[Guard]):
    """A handle to a cluster-wide lock, which only one holder can acquire at a time.

    Get a handle with `Client.lock`, and use it as a context manager. The block starts only after the lock is
    acquired, and receives a `Guard`. Leaving the block releases the lock. See `Grant` for what happens if the
    lock is lost while the block is running.

    The lock excludes other threads and asyncio tasks in this process as well as other processes. Like
    `threading.Lock`, it isn't reentrant.
    """

    _kind = "lock"

    def __init__(self, link: Link, path: str, timeout: Duration | None) -> None:
        Handle.__init__(self, link, path)
        Claim.__init__(self, lambda: Guard(link, Holding("lock", self.path)), timeout)

    def shared(self) -> Claim[Grant]:
        """Returns a `Claim` that acquires this lock for reading.

        Any number of readers can hold the lock together, but never at the same time as an exclusive holder. A
        read lock has no fencing token. The claim uses this handle's timeout.
        """
        return Claim(lambda: Grant(self._link, Holding("lock", self.path, {"shared": True})), self._timeout)


class Semaphore(_Contended, Claim[Grant]):
    """A handle to a cluster-wide semaphore, which limits concurrency to a set number of permits.

    Get a handle with `Client.semaphore`, and use it as a context manager to hold one permit for the duration
    of the block. The limit applies across all processes, threads and asyncio tasks. Permits have no fencing
    token.
    """

    _kind = "permits"

    def __init__(self, link: Link, path: str, permits: int | None, timeout: Duration | None) -> None:
        Handle.__init__(self, link, path)
        Claim.__init__(self, lambda: self._grant(1), timeout)
        self._permits = permits

    def many(self, count: int) -> Claim[Grant]:
        """Returns a `Claim` that acquires `count` permits together, rather than one at a time.

        The claim uses this handle's timeout. Acquiring it raises `NotDone` if `count` is more than the
        semaphore's total number of permits.
        """
        return Claim(lambda: self._grant(count), self._timeout)

    async def set_permits(self, permits: int) -> int:
        """Changes the total number of permits for all clients, and returns the previous number.

        If you lower the number, current holders keep their permits. A request for more than the new total
        raises `NotDone`, even if it is already waiting, so zero rejects requests rather than pausing them.

        From now on, the cluster keeps the semaphore until you delete it, and ignores the number that clients
        pass to `Client.semaphore`. If the semaphore didn't exist, the result is `permits`.
        """
        request = Request("PUT", f"semaphores/permits{self.path}", body=permits)
        return await write(self._link, request, lambda reply: int(reply.data["previous"]))

    async def available(self) -> int:
        """Returns the number of permits that are free. It can be out of date by the time you use it."""
        found = await self._find("semaphores/permits")
        # The cluster deletes a semaphore when no client is using it, unless its number was set.
        return int(found["available"]) if found else self._permits or 0

    def _grant(self, count: int) -> Grant:
        return Grant(self._link, Holding("permits", self.path, {"permits": self._permits, "count": count}))


class _WithData(Handle, Generic[V]):
    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    def _body(self, data: V | None) -> dict[str, Any]:
        return {} if data is None else {"data": self._codec.encode(data)}

    def _data(self, found: Any) -> V | None:
        return None if found.get("data") is None else decoded(self._codec, found["data"], self.path)


def _resign(running: list[Guard]) -> None:
    # The garbage collector may call this in any thread, so release without waiting.
    if running:
        term = running.pop()
        term._grants.abandon(term._holding)
        term._leave_scope()


class Election(_WithData[V]):
    """A handle to an election, which picks one instance of your application as the leader.

    Get a handle with `Client.election`. Candidates call `terms` to lead whenever they can, or `lead` to lead
    once. A candidate can provide data, such as its address, which other clients read with `leader` or `watch`
    while that candidate is the leader.
    """

    def lead(self, data: V | None = None, *, timeout: Duration | None = None) -> Claim[Guard]:
        """Returns a `Claim` that makes this client the leader for the duration of a block.

        Entering the block waits until this candidate is elected, and provides a `Guard` for the leadership.
        Leaving the block resigns.

        Args:
            data: What other clients see as `Leader.data`, such as this instance's address.
            timeout: How long to wait to be elected before raising `NotAcquired`. By default, the wait is
                unlimited.
        """
        body = self._body(data)
        return Claim(lambda: Guard(self._link, Holding("leadership", self.path, body=body)), timeout)

    def terms(self, data: V | None = None) -> AsyncIterator[Guard]:
        """Runs for election repeatedly, and yields a `Guard` each time this candidate is elected.

        When the body of your loop finishes, the candidate resigns and runs for election again. Leaving the
        loop resigns without running again.

        The guard fences the loop's body and the work that it starts, so their writes raise `Lost` once the
        leadership is lost. Catch that error inside the loop if you want to run for election again. Nothing
        else interrupts the body, even with asyncio, so you must watch the guard with `is_valid` or `lost`.

        Args:
            data: What other clients see as `Leader.data`, such as this instance's address.
        """
        running: list[Guard] = []
        terms = self._terms(data, running)
        # asyncio closes an abandoned generator only later and in another task, but the code after a `break`
        # is already outside the loop. This finalizer runs immediately.
        weakref.finalize(terms, _resign, running).atexit = False
        return terms

    async def _terms(self, data: V | None, running: list[Guard]) -> AsyncIterator[Guard]:
        while True:
            term = await self.lead(data).acquire()
            try:
                running.append(term)
                term._enter_block()
                yield term
                await term.release()
            finally:
                _resign(running)

    async def leader(self) -> Leader[V] | None:
        """Returns the current leader, or `None` if there is no leader."""
        return self._leader(await self._find("elections/leader"))

    def watch(self) -> Watch[Leader[V] | None]:
        """Returns a `Watch` that yields the current leader, and then each change of leader.

        The watch yields `None` when there is no leader.
        """
        return watch_states(self._link, f"elections/events{self.path}", self._leader)

    def _leader(self, found: Any) -> Leader[V] | None:
        return Leader(found["session"], found["token"], self._data(found)) if found else None


class Membership(Grant, Generic[V]):
    """This client's membership in a `Group`, which you get from `Group.join`.

    Releasing the membership leaves the group. A membership has no fencing token.
    """

    def __init__(self, link: Link, holding: Holding, codec: Codec[V]) -> None:
        super().__init__(link, holding)
        self._codec = codec

    @property
    def id(self) -> str:
        """The ID of this member, which other clients see as `Member.id`."""
        return str(self._holding.grant["member"])

    async def set_data(self, data: V) -> None:
        """Replaces the data that other clients see for this member.

        Raises:
            Lost: The membership was lost or released before or during the call.
        """
        self.check()
        body = {**self._holding.body, "data": self._codec.encode(data)}
        await self._call(self._grants.amend(self._holding, "PUT", "groups/members", {}, body))
        self.check()


class Group(_WithData[V]):
    """A handle to a group, which lists the instances of a service that joined it.

    Get a handle with `Client.group`. Groups are typically used for service discovery: each instance calls
    `stay_joined` with data such as its address, and other clients find the instances with `members` or
    `watch`.
    """

    def join(
        self, data: V | None = None, *, id: str | None = None, timeout: Duration | None = None
    ) -> Claim[Membership[V]]:
        """Returns a `Claim` that makes this client a group member for the duration of a block.

        Calling this method doesn't join the group yet. Entering the block joins and provides a `Membership`,
        and leaving the block leaves the group.

        If the session expires, the membership is lost, as described in `Grant`. A long-running service should
        use `stay_joined` instead, which rejoins automatically.

        Args:
            data: What other clients see as `Member.data`, such as this instance's address.
            id: A stable name that makes the member persistent. If a persistent member's session ends, the
                group lists the member as dead until a client joins with the same ID. A member that joined
                without an ID is removed instead.
            timeout: How long to keep trying to join. By default, there is no limit.
        """
        body = {**self._body(data), "id": id}
        return Claim(
            lambda: Membership(self._link, Holding("membership", self.path, body=body), self._codec), timeout
        )

    def stay_joined(
        self, data: V | None = None, *, id: str | None = None, timeout: Duration | None = None
    ) -> RejoiningMembership[V]:
        """Returns a context manager that joins the group, and rejoins whenever the session expires.

        Use this method to keep a service listed for as long as it runs. An outage never interrupts the block.
        When the cluster is reachable again, the member rejoins in the background with its latest data.

        The member doesn't rejoin after an operator removes it, or after another client joins with the same
        `id`. The client logs a warning instead, and `RejoiningMembership.left` returns. A member without an
        `id` does rejoin if its session expires before it learns of its removal, because the two look alike.

        Args:
            data: What other clients see as `Member.data`, such as this instance's address.
            id: A stable name that makes the member persistent, as with `join`. Without one, the member gets a
                new ID each time it rejoins.
            timeout: How long to keep trying to join when you enter the block. By default, there is no limit.
                Rejoining has no time limit.
        """
        return RejoiningMembership(
            self._link, self.path, self._codec, {**self._body(data), "id": id}, timeout
        )

    async def members(self) -> list[Member[V]]:
        """Returns the members of the group, sorted by ID.

        The list includes dead persistent members, so you must check `Member.is_alive` if you only want live
        ones.
        """
        return self._members(await self._get("groups/members"))

    def watch(self) -> Watch[list[Member[V]]]:
        """Returns a `Watch` that yields the current list of members, and the whole list after each change."""
        return watch_states(self._link, f"groups/events{self.path}", self._members)

    def _members(self, found: Any) -> list[Member[V]]:
        return [Member(it["id"], it["is_alive"], self._data(it)) for it in found["members"]]
