# Generated from aio/_multimap.py by tools/generate.py. Don't edit.
"""Multimaps."""

from collections.abc import Iterator
from typing import Any, Generic

from .._codec import Codec, K, V, decoded
from .._core.link import Link
from .._core.request import Reply, Request
from .._errors import Lost, LostInDoubt, NotDone, ResultLost, Undecodable, Unknown
from .._records import SetChange
from .._tagged import dumps
from .._time import Duration
from ._elements import Element, Elements, element_of, renewal
from ._handle import write
from ._transaction import Transaction, Within
from ._watch import Watch


class MultiMap(Elements, Generic[K, V]):
    """A handle to a replicated multimap, which associates each key with a set of values.

    Get a handle with `Client.multimap`. It behaves like a `Set` of key-value pairs, in which each pair can
    have its own TTL.
    """

    _kind = "multimap"
    _route = "multimaps/entry"

    def __init__(self, link: Link, path: str, keys: Codec[K], values: Codec[V]) -> None:
        super().__init__(link, path)
        self._keys = keys
        self._values = values

    def put(self, key: K, value: V, *, ttl: Duration | None = None) -> bool:
        """Adds `value` to the values of `key`, and returns whether the pair is new.

        If you pass `ttl`, the pair expires after that time, even if it already existed. Without `ttl`, a new
        pair never expires, and an existing one keeps its expiration time.
        """
        return self._change("put", self._element(key, value), ttl)

    def get(self, key: K) -> list[V]:
        """Returns the values of `key` in sorted order, or an empty list if it has none.

        The values are fetched in pages of up to 1,000, so a longer result isn't a snapshot.
        """
        name = self._key(key)
        values = self._list("multimaps/entries", name, lambda it: it["value"])
        return [decoded(self._values, it, self.path, name) for it in values]

    def remove(self, key: K, value: V) -> bool:
        """Removes `value` from the values of `key`, and returns whether the pair existed."""
        return self._change("remove", self._element(key, value))

    def remove_all(self, key: K) -> list[V]:
        """Removes all values of `key`, and returns them.

        The values are removed in batches of up to 1,000 values or 256 KiB. Each batch is atomic, but a
        removal that needs several is not.

        Raises:
            Unknown: Some or all of the values may have been removed. Call this method again for the rest.
            ResultLost: The values were removed, but one of them doesn't fit the handle's type.
        """
        name = self._key(key)
        removed: list[Any] = []
        has_more = True

        def parse(reply: Reply) -> list[V]:
            nonlocal has_more
            removed.extend(it["value"] for it in reply.data["entries"])
            has_more = reply.data["has_more"]
            return [] if has_more else self._removed_values(name, removed)

        while True:
            request = Request("DELETE", f"multimaps/entries{self.path}", {"key": name}, headers=self._fence())
            try:
                values = write(self._link, request, parse)
            except (NotDone, Lost) as error:
                if not removed:
                    raise
                message = f"{len(removed)} values were removed from {self.path}, but not the rest: {error}"
                raise (LostInDoubt if isinstance(error, Lost) else Unknown)(message, error.code) from error
            if not has_more:
                return values

    def contains(self, key: K, value: V) -> bool:
        """Returns whether `value` is one of the values of `key`."""
        return self._contains(self._element(key, value))

    def contains_key(self, key: K) -> bool:
        """Returns whether `key` has at least one value."""
        return bool((self._get("multimaps/entries", key=self._key(key), limit=1))["entries"])

    def pairs(self) -> Iterator[tuple[K, V]]:
        """Yields all `(key, value)` pairs in sorted order.

        The pairs are fetched one page at a time, so they aren't a snapshot. A pair that remains in the
        multimap during the iteration appears exactly once.
        """
        return self._list("multimaps/entries", None, lambda it: self._decode([it["key"], it["value"]]))

    def ttl(self, key: K, value: V) -> float | None:
        """Returns the number of seconds until a pair expires.

        The result is `math.inf` if the pair never expires, and `None` if it doesn't exist.
        """
        return self._ttl(self._element(key, value))

    def renew(self, key: K, value: V, ttl: Duration) -> bool:
        """Makes a pair expire after `ttl` from now, and returns whether the pair exists."""
        return self._set_ttl(self._element(key, value), ttl)

    def persist(self, key: K, value: V) -> bool:
        """Removes the TTL of a pair so that it never expires, and returns whether the pair exists."""
        return self._set_ttl(self._element(key, value), None)

    def watch(self, *, current_first: bool = False) -> Watch[SetChange[tuple[K, V]]]:
        """Returns a `Watch` that yields a `SetChange` for each `(key, value)` pair, like `Set.watch`."""
        return self._watch(None, current_first, self._decode)

    def watch_key(self, key: K, *, current_first: bool = False) -> Watch[SetChange[tuple[K, V]]]:
        """Like `watch`, but reports only the pairs of `key`."""
        return self._watch(self._key(key), current_first, self._decode)

    def within(self, transaction: Transaction) -> "MultiMapWithin[K, V]":
        """Returns a handle that writes to this multimap as part of `transaction`.

        If this handle is `fenced`, the transaction commits only if the handle's guard is still held.
        """
        return MultiMapWithin(transaction, self)

    def _key(self, key: K) -> str:
        return dumps(self._keys.encode(key))

    def _element(self, key: K, value: V) -> Element:
        return element_of(key=self._keys.encode(key), value=self._values.encode(value))

    def _decode(self, pair: Any) -> tuple[K, V]:
        place = self.path, dumps(pair[0])
        return decoded(self._keys, pair[0], *place), decoded(self._values, pair[1], *place)

    def _removed_values(self, key: str, removed: list[Any]) -> list[V]:
        try:
            return [decoded(self._values, it, self.path, key) for it in removed]
        except Undecodable as error:
            raise ResultLost(f"the values were removed, but can't be returned: {error}") from error


class MultiMapWithin(Within, Generic[K, V]):
    """A handle that writes to a multimap as part of a transaction.

    Get one with `MultiMap.within`. Writes take effect when the transaction commits.

    The `require_*` methods add conditions, which the cluster checks at commit time against the state before
    the transaction's writes. If a condition is false, the commit raises `Unmet` and changes nothing.
    """

    def __init__(self, transaction: Transaction, handle: MultiMap[K, V]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._element = handle._element

    def require_absent(self, key: K, value: V) -> None:
        """Adds the condition that `value` isn't one of the values of `key`."""
        self._require("multimap absent", **self._element(key, value))

    def require_present(self, key: K, value: V) -> None:
        """Adds the condition that `value` is one of the values of `key`."""
        self._require("multimap present", **self._element(key, value))

    def put(self, key: K, value: V, *, ttl: Duration | None = None) -> None:
        """Adds `value` to the values of `key` when the transaction commits. See `MultiMap.put` for `ttl`."""
        self._do("multimap put", **self._element(key, value), **renewal(ttl))

    def remove(self, key: K, value: V) -> None:
        """Removes `value` from the values of `key` when the transaction commits."""
        self._do("multimap remove", **self._element(key, value))

    def clear(self) -> None:
        """Removes all pairs when the transaction commits."""
        self._do("multimap clear")
