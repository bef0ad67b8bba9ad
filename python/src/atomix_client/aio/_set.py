"""Sets."""

from collections.abc import AsyncIterator
from typing import Any, Generic

from .._codec import Codec, V, decoded
from .._core.link import Link
from .._records import SetChange
from .._time import Duration
from ._elements import Element, Elements, element_of, renewal
from ._transaction import Transaction, Within
from ._watch import Watch


class Set(Elements, Generic[V]):
    """A handle to a replicated set of unique values, which are sorted.

    Get a handle with `Client.set`. Reads are linearizable, which means that a read sees every write that
    completed before the read started.

    Values are compared by their JSON, like a map's keys. Therefore, `1` and `1.0` are different values, and
    so are two dictionaries whose keys are in a different order. Bytes are stored as a list of numbers, so
    you must give the handle a type to read them back as `bytes`.
    """

    _kind = "set"
    _route = "sets/value"

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    async def add(self, value: V, *, ttl: Duration | None = None) -> bool:
        """Adds `value` to the set, and returns whether it is new.

        If you pass `ttl`, the value expires after that time, even if it was already in the set. You can
        therefore repeat the call as a heartbeat. Without `ttl`, a new value never expires, and an existing
        one keeps its expiration time.
        """
        return await self._change("add", self._element(value), ttl)

    async def remove(self, value: V) -> bool:
        """Removes `value`, and returns whether it was in the set."""
        return await self._change("remove", self._element(value))

    async def contains(self, value: V) -> bool:
        """Returns whether `value` is in the set."""
        return await self._contains(self._element(value))

    def values(self) -> AsyncIterator[V]:
        """Yields the values in sorted order.

        The values are fetched one page at a time, so they aren't a snapshot. A value that remains in the set
        during the iteration appears exactly once.
        """
        return self._list("sets/values", None, lambda it: self._decode(it["value"]))

    async def ttl(self, value: V) -> float | None:
        """Returns the number of seconds until `value` expires.

        The result is `math.inf` if the value never expires, and `None` if it isn't in the set.
        """
        return await self._ttl(self._element(value))

    async def renew(self, value: V, ttl: Duration) -> bool:
        """Makes `value` expire after `ttl` from now, and returns whether it is in the set."""
        return await self._set_ttl(self._element(value), ttl)

    async def persist(self, value: V) -> bool:
        """Removes the TTL of `value` so that it never expires, and returns whether it is in the set."""
        return await self._set_ttl(self._element(value), None)

    def watch(self, *, current_first: bool = False) -> Watch[SetChange[V]]:
        """Returns a `Watch` that yields a `SetChange` when a value is added, removed or expires.

        The watch keeps all values in memory. If it misses events because of a failover or because you fell
        too far behind, it reports the differences, so you always end up at the current state.

        Args:
            current_first: Whether to start by reporting each existing value as `"added"`.
        """
        return self._watch(None, current_first, self._decode)

    def within(self, transaction: Transaction) -> "SetWithin[V]":
        """Returns a handle that reads and writes this set as part of `transaction`.

        If this handle is `fenced`, the transaction commits only if the handle's guard is still held.
        """
        return SetWithin(transaction, self)

    def _element(self, value: V) -> Element:
        return element_of(value=self._codec.encode(value))

    def _decode(self, data: Any) -> V:
        return decoded(self._codec, data, self.path)


class SetWithin(Within, Generic[V]):
    """A handle that reads and writes a set as part of a transaction.

    Get one with `Set.within`. Writes take effect when the transaction commits.

    The `require_*` methods add conditions, which the cluster checks at commit time against the state before
    the transaction's writes. If a condition is false, the commit raises `Unmet` and changes nothing.
    """

    def __init__(self, transaction: Transaction, handle: Set[V]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._element = handle._element

    async def contains(self, value: V) -> bool:
        """Returns whether `value` is in the set.

        The result reflects this transaction's earlier writes. If a concurrent write adds or removes the value
        afterward, the commit or a later read in the transaction raises `Conflict`.
        """
        return await self._transaction._contains({"path": self._path, **self._element(value)})

    def require_absent(self, value: V) -> None:
        """Adds the condition that `value` isn't in the set."""
        self._require("set absent", **self._element(value))

    def require_present(self, value: V) -> None:
        """Adds the condition that `value` is in the set."""
        self._require("set present", **self._element(value))

    def add(self, value: V, *, ttl: Duration | None = None) -> None:
        """Adds `value` when the transaction commits. See `Set.add` for the meaning of `ttl`."""
        self._do("set add", **self._element(value), **renewal(ttl))

    def remove(self, value: V) -> None:
        """Removes `value` when the transaction commits."""
        self._do("set remove", **self._element(value))

    def clear(self) -> None:
        """Removes all values when the transaction commits."""
        self._do("set clear")
