# Generated from aio/_rejoining.py by tools/generate.py. Don't edit.
"""A group membership that survives the expiry of its session."""

from typing import Generic

from .._codec import Codec, V
from .._core.job import Job
from .._core.link import Link
from .._core.loop import happens
from .._core.rejoining import Rejoining
from .._errors import Lost
from .._time import Duration, seconds
from . import _bridge
from ._grant import Claim, Grant


class RejoiningMembership(Generic[V]):
    """A membership in a `Group` that the client restores after its session expires.

    Get one with `Group.stay_joined`, and use it as a context manager. Entering the block joins the group, and
    leaving the block leaves the group. Unlike a `Membership`, it never cancels the block, and leaving the
    block doesn't raise `Lost`.
    """

    def __init__(
        self, link: Link, path: str, codec: Codec[V], body: dict[str, object], timeout: Duration | None
    ) -> None:
        self._link = link
        self._codec = codec
        self._body = body
        self._timeout = seconds(timeout)
        self._rejoining: Rejoining | None = None
        self._is_entered = False
        self.path = path
        """The path of the group."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}>"

    @property
    def id(self) -> str:
        """The ID of this member. If you didn't choose an ID, it changes each time the member rejoins."""
        return str(self._joined().holding.grant["member"])

    @property
    def is_joined(self) -> bool:
        """Whether the cluster recently confirmed this membership.

        This property doesn't contact the cluster. It becomes `False` during a long outage, and `True` again
        once the member is back in the group.
        """
        return self._rejoining is not None and self._rejoining.holding.valid_for() > 0

    def set_data(self, data: V) -> None:
        """Replaces the data that other clients see for this member, including after it rejoins.

        If the member is rejoining, this method waits for up to the client's `timeout`.

        Raises:
            Lost: The member left the group, was removed, or was replaced by a client with the same ID.
            Unavailable: The member didn't rejoin in time.
            Unknown: The cluster didn't confirm the change. If the member rejoins, it uses the new data.
        """
        rejoining = self._joined()
        if rejoining.holding.is_inherited:
            raise Lost(f"lost {rejoining.holding}: {rejoining.holding.loss()}")
        _bridge.run(rejoining.set_data(self._codec.encode(data)))

    def left(self, timeout: Duration | None = None) -> bool:
        """Waits until this member is out of the group and won't rejoin.

        That happens when the member is removed, when another client takes over its ID, and when you leave the
        block or close the client. An outage doesn't end the wait.

        Returns:
            `True` if the member is out of the group, or `False` if `timeout` elapsed first.
        """
        rejoining, wait = self._joined(), seconds(timeout)
        if rejoining.holding.is_inherited:
            return True
        return _bridge.run(Job(happens(rejoining.over, wait), wait, lambda: False))

    def __enter__(self) -> "RejoiningMembership[V]":
        if self._is_entered:
            raise RuntimeError("this membership is already in use: call `stay_joined` for each block")
        self._is_entered = True
        try:
            connection = self._link.local
            rejoining = Rejoining(connection.transport, connection.grants, self.path, self._body)
            Claim(lambda: Grant(self._link, rejoining.holding), self._timeout).acquire()
        except BaseException:
            self._is_entered = False
            raise
        rejoining.start()
        self._rejoining = rejoining
        return self

    def __exit__(self, *_: object) -> None:
        rejoining = self._joined()
        self._is_entered = False
        if not rejoining.holding.is_inherited:
            rejoining.stop()
            _bridge.run(rejoining.stopped())

    def _joined(self) -> Rejoining:
        if self._rejoining is None:
            raise RuntimeError("this member hasn't joined yet: use `stay_joined` as a context manager")
        return self._rejoining
