# Generated from aio/_coordination.py by tools/generate.py. Don't edit.
"""Locks, semaphores, elections and groups."""

from collections.abc import Iterator
from typing import Any, Generic

from .._codec import Codec, V
from .._core.holding import ROUTES, Holding
from .._core.link import Link
from .._records import Contender, Leader, Member
from .._time import Duration
from . import _bridge
from ._grant import Claim, Grant, Guard
from ._handle import Handle
from ._watch import Watch, watch_states


class _Contended(Handle):
    _kind: str

    def holders(self) -> list[Contender]:
        """Returns the present holders."""
        return self._contenders("holders")

    def waiters(self) -> list[Contender]:
        """Returns the queue in the cluster. Of each client, it has only the first waiter."""
        return self._contenders("waiters")

    def _contenders(self, role: str) -> list[Contender]:
        found = self._find(ROUTES[self._kind])
        if found is None:
            # The cluster removes a semaphore that no client uses.
            return []
        return [Contender(it["session"], it.get("token"), it["is_revoked"]) for it in found[role]]


class Lock(_Contended, Claim[Guard]):
    """A lock with one holder among all processes, threads and tasks. Its block never runs without it."""

    _kind = "lock"

    def __init__(self, link: Link, path: str, timeout: Duration | None) -> None:
        Handle.__init__(self, link, path)
        Claim.__init__(self, lambda: Guard(link, Holding("lock", self.path)), timeout)

    def shared(self) -> Claim[Grant]:
        """Returns the lock for readers, which exclude only an exclusive holder."""
        return Claim(lambda: Grant(self._link, Holding("lock", self.path, {"shared": True})), self._timeout)


class Semaphore(_Contended, Claim[Grant]):
    """Limits the holders among all processes, threads and tasks. Its block holds one permit."""

    _kind = "permits"

    def __init__(self, link: Link, path: str, permits: int | None, timeout: Duration | None) -> None:
        Handle.__init__(self, link, path)
        Claim.__init__(self, lambda: self._grant(1), timeout)
        self._permits = permits

    def many(self, count: int) -> Claim[Grant]:
        """Returns a claim to several permits, which come all at once."""
        return Claim(lambda: self._grant(count), self._timeout)

    def _grant(self, count: int) -> Grant:
        return Grant(self._link, Holding("permits", self.path, {"permits": self._permits, "count": count}))


class _WithData(Handle, Generic[V]):
    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    def _body(self, data: V | None) -> dict[str, Any]:
        return {} if data is None else {"data": self._codec.encode(data)}

    def _data(self, found: Any) -> V | None:
        return None if found.get("data") is None else self._codec.decode(found["data"])


class Election(_WithData[V]):
    """Chooses one leader. Other clients see its `data`, such as an address."""

    def lead(self, data: V | None = None, *, timeout: Duration | None = None) -> Claim[Guard]:
        """Returns a claim to one term. Its block runs as the leader, and resigns at the end."""
        body = self._body(data)
        return Claim(lambda: Guard(self._link, Holding("leadership", self.path, body=body)), timeout)

    def terms(self, data: V | None = None) -> Iterator[Guard]:
        """Yields each term that this candidate wins. After the loop's body it resigns, and stands again."""
        while True:
            term = self.lead(data).acquire()
            try:
                yield term
                term.release()
            finally:
                # The garbage collector may run this in any thread, so it must not wait.
                term._grants.abandon(term._holding)

    def leader(self) -> Leader[V] | None:
        """Returns the present leader."""
        return self._leader(self._find("elections/leader"))

    def watch(self) -> Watch[Leader[V] | None]:
        """Follows the leader, beginning with the present one."""
        return watch_states(self._link, f"elections/events{self.path}", self._leader)

    def _leader(self, found: Any) -> Leader[V] | None:
        return Leader(found["session"], found["token"], self._data(found)) if found else None


class Membership(Grant, Generic[V]):
    """The place of this client in a group."""

    def __init__(self, link: Link, holding: Holding, codec: Codec[V]) -> None:
        super().__init__(link, holding)
        self._codec = codec

    @property
    def id(self) -> str:
        """The id under which other clients see the member."""
        return str(self._holding.grant["member"])

    def set_data(self, data: V) -> None:
        """Replaces what other clients get with the member."""
        self.check()
        body = {**self._holding.body, "data": self._codec.encode(data)}
        _bridge.run(self._grants.amend(self._holding, "PUT", "groups/members", {}, body))
        self.check()


class Group(_WithData[V]):
    """The instances of a service, each with its data."""

    def join(
        self, data: V | None = None, *, id: str | None = None, timeout: Duration | None = None
    ) -> Claim[Membership[V]]:
        """Returns a claim whose block runs as a member. With an `id`, a member that dies stays listed."""
        body = {**self._body(data), "id": id}
        return Claim(
            lambda: Membership(self._link, Holding("membership", self.path, body=body), self._codec), timeout
        )

    def members(self) -> list[Member[V]]:
        """Returns the members, in the order of their ids."""
        return self._members(self._get("groups/members"))

    def watch(self) -> Watch[list[Member[V]]]:
        """Follows the list of members, beginning with the present one."""
        return watch_states(self._link, f"groups/events{self.path}", self._members)

    def _members(self, found: Any) -> list[Member[V]]:
        return [Member(it["id"], it["is_alive"], self._data(it)) for it in found["members"]]
