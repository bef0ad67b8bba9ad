"""Shards, which divide long-running work among the instances of a service."""

from collections.abc import Iterable
from typing import Any, Generic

from .._codec import Codec, V, decoded
from .._core.link import Link
from .._core.request import Request
from .._core.sharding import Participation
from .._records import ShardOwner
from .._time import Duration, milliseconds, seconds
from ._handle import Handle, nothing, write
from ._shard_member import ShardMember


def _encoded(layout: int | Iterable[str]) -> int | list[str]:
    if isinstance(layout, int) and not isinstance(layout, bool):
        return layout
    if isinstance(layout, Iterable) and not isinstance(layout, str):
        names = list(layout)
        if all(isinstance(name, str) for name in names):
            return names
    raise TypeError(f"{layout!r} is not a valid layout: pass a number of shards or a list of their names")


class Shards(Handle, Generic[V]):
    """A handle to a set of shards, which divide long-running work among the instances of a service.

    Get a handle with `Client.shards`. Each instance runs a `member`, which calls your handler for each shard
    that it owns. A shard has at most one owner, and the cluster keeps the members' shares even as they come
    and go. Python and Rust members can share the same shards.
    """

    def __init__(self, link: Link, path: str, layout: int | Iterable[str], codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._layout = _encoded(layout)
        self._codec = codec

    def member(
        self,
        name: str,
        data: V | None = None,
        *,
        release: str | None = None,
        grace: Duration = 10,
        stop_timeout: Duration | None = 5,
    ) -> ShardMember:
        """Creates a member, which joins when you call `ShardMember.work` or `ShardMember.run`.

        Args:
            name: A name that is unique to this instance and stays the same across restarts, such as its host
                name. A second process with the same name waits until the first one is gone.
            data: What other clients see as `ShardOwner.data`, such as this instance's address.
            release: The version of your application. It lets a rolling deployment move each shard only about
                once.
            grace: How long the shards are reserved for a restart after this process's session has ended. A
                crashed member's shards therefore move after the client's `session_timeout` plus this time.
            stop_timeout: How long a handler may keep running after it is asked to stop. It then loses its
                shard. With `None`, the shard waits for the handler however long it takes.
        """
        body: dict[str, Any] = {"name": name, "layout": self._layout, "release": release}
        body["grace_ms"] = milliseconds(grace)
        body["stop_timeout_ms"] = milliseconds(seconds(stop_timeout))
        if data is not None:
            body["data"] = self._codec.encode(data)
        return ShardMember(self._link, self.path, Participation(self.path, body, seconds(stop_timeout)))

    async def owner_of(self, key: str) -> ShardOwner[V] | None:
        """Returns the owner of the shard that `key` belongs to, or `None` if it has no owner right now."""
        found = await self._find("shards/owner", key=key)
        if found is None:
            return None
        data = None if found["data"] is None else decoded(self._codec, found["data"], self.path)
        return ShardOwner(found["shard"], found["member"], found["session"], found["token"], data)

    async def layout(self) -> int | list[str] | None:
        """Returns the number of shards or their sorted names, or `None` if the shards don't exist yet."""
        found: int | list[str] | None = await self._find("shards/layout")
        return found

    async def set_layout(self, layout: int | Iterable[str]) -> None:
        """Replaces the number of shards or their names, even while members are running.

        Adding a name doesn't disturb the other shards, unless some have to move to keep the shares even.
        Changing the number maps keys to different shards, so all handlers stop first.

        After this call, members can join with any layout, and they get the one that you set.
        """
        await write(self._link, Request("PUT", f"shards/layout{self.path}", body=_encoded(layout)), nothing)
