# Generated from aio/_map.py by tools/generate.py. Don't edit.
"""Maps."""

from collections.abc import Callable, Iterator
from typing import Any, Generic, overload

from .._codec import Codec, K, V, dumps
from .._core.link import Link
from .._core.map_feed import PAGE, Entry, MapFeed
from .._core.request import Request
from .._records import Change, Versioned
from .._time import Duration
from ._cell import Cell
from ._grant import Fenceable
from ._handle import nothing, write
from ._transaction import Transaction, Within, timed
from ._watch import View, Watch


class Map(Fenceable, Generic[K, V]):
    """A map, sorted by its keys. Reads are linearizable. A write without `ttl` makes its entry stay."""

    def __init__(self, link: Link, path: str, keys: Codec[K], values: Codec[V]) -> None:
        super().__init__(link, path)
        self._keys = keys
        self._values = values

    @overload
    def get(self, key: K) -> V | None: ...
    @overload
    def get(self, key: K, default: V) -> V: ...
    def get(self, key: K, default: V | None = None) -> V | None:
        """Returns the value of a key, or the default."""
        entry = self.get_versioned(key)
        return entry.value if entry else default

    def get_versioned(self, key: K) -> Versioned[V] | None:
        """Returns the value with its version, for `replace_if` and `remove_if`."""
        return self._cell(key).get()

    def contains_key(self, key: K) -> bool:
        """Returns whether the key has a value."""
        return self.ttl(key) is not None

    def put(self, key: K, value: V, *, ttl: Duration | None = None) -> int:
        """Sets a value, and returns its version. The cluster removes the entry after `ttl`."""
        return self._cell(key).put(value, ttl)

    def put_if_absent(self, key: K, value: V, *, ttl: Duration | None = None) -> bool:
        """Adds an entry, and returns `False` if the key has one."""
        return self._cell(key).put_if(None, value, ttl)

    def replace_if(self, key: K, value: V, *, version: int, ttl: Duration | None = None) -> bool:
        """Replaces the entry with this version, and returns `False` if it has changed."""
        return self._cell(key).put_if(version, value, ttl)

    def update(self, key: K, change: Callable[[V | None], V], *, ttl: Duration | None = None) -> V:
        """Stores and returns `change(old)`. After a competing write, it calls `change` again."""
        return self._cell(key).update(change, ttl)

    def remove(self, key: K) -> bool:
        """Removes an entry, and returns whether there was one."""
        return self._cell(key).remove()

    def remove_if(self, key: K, *, version: int) -> bool:
        """Removes the entry with this version, and returns `False` if it has changed."""
        return self._cell(key).remove(int(version))

    def clear(self) -> None:
        """Removes all entries."""
        write(
            self._link,
            Request("DELETE", f"maps/entries{self.path}", {"all": True}, headers=self._fence()),
            nothing,
        )

    def ttl(self, key: K) -> float | None:
        """Returns the seconds that an entry has left: infinity if it stays, and `None` if there is none."""
        return self._cell(key).ttl()

    def renew(self, key: K, ttl: Duration) -> bool:
        """Lets an entry live for this time from now. Returns whether there is one."""
        return self._cell(key).set_ttl(ttl)

    def persist(self, key: K) -> bool:
        """Lets an entry stay. Returns whether there is one."""
        return self._cell(key).set_ttl(None)

    def items(
        self,
        *,
        prefix: str | None = None,
        start: K | None = None,
        stop: K | None = None,
        reverse: bool = False,
    ) -> Iterator[tuple[K, V]]:
        """Yields the entries with a prefix, or from `start` to before `stop`.

        It reads page by page, so it is no snapshot. An entry that does not change appears exactly once.
        """
        query: dict[str, object] = {"prefix": prefix, "backwards": reverse, "json_key": True, "limit": PAGE}
        for name, bound in (("from", start), ("to", stop)):
            if bound is not None:
                query[name] = dumps(self._keys.encode(bound))
        while True:
            page = self._get("maps/entries", **query)
            for entry in page["entries"]:
                yield self._keys.decode(entry["key"]), self._values.decode(entry["value"])
            if page["next"] is None:
                return
            query["page"] = page["next"]

    def watch(self, *, prefix: str | None = None, current_first: bool = False) -> Watch[Change[K, V]]:
        """Follows the changes. With `current_first`, the present entries come first, as additions.

        The watch keeps the selected entries in memory. After a failover or a long backlog it reads them
        again, and reports the differences. So several changes of a key may arrive as one.
        """
        return self._watch({"prefix": prefix}, current_first)

    def watch_key(self, key: K, *, current_first: bool = False) -> Watch[Change[K, V]]:
        """Follows one key, as `watch` follows all."""
        return self._watch(self._cell(key).query, current_first)

    def view(self, *, prefix: str | None = None) -> View[K, V]:
        """Returns a local copy that follows the map while its block runs."""
        return View(self._link, self.path, prefix, self._keys, self._values)

    def within(self, transaction: Transaction) -> "MapWithin[K, V]":
        """Joins a transaction."""
        return MapWithin(transaction, self)

    def _cell(self, key: K) -> Cell[V]:
        return Cell(
            self,
            "maps/entry",
            "maps/ttl",
            {"key": dumps(self._keys.encode(key)), "json_key": True},
            self._values,
        )

    def _watch(self, query: dict[str, Any], current_first: bool) -> Watch[Change[K, V]]:
        return Watch(
            self._link, lambda it: MapFeed(it, self.path, query, current_first=current_first), self._change
        )

    def _change(self, pair: tuple[Entry | None, Entry | None]) -> Change[K, V]:
        old, new = pair
        before, after = (self._values.decode(entry.value) if entry else None for entry in pair)
        if new:
            return Change("updated" if old else "added", self._keys.decode(new.key), after, before)
        assert old
        return Change("removed", self._keys.decode(old.key), None, before)


class MapWithin(Within, Generic[K, V]):
    """A map in a transaction."""

    def __init__(self, transaction: Transaction, handle: Map[K, V]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._key = handle._keys.encode
        self._values = handle._values

    @overload
    def get(self, key: K) -> V | None: ...
    @overload
    def get(self, key: K, default: V) -> V: ...
    def get(self, key: K, default: V | None = None) -> V | None:
        """Reads a key, after the transaction's own writes. The commit checks that it is unchanged."""
        row = self._transaction._read("map", {"path": self._path, "key": self._key(key)})
        return self._values.decode(row["value"]) if row else default

    def require_absent(self, key: K) -> None:
        """Requires that the key has no value."""
        self._require("map absent", key=self._key(key))

    def require_present(self, key: K) -> None:
        """Requires that the key has a value."""
        self._require("map present", key=self._key(key))

    def require_value(self, key: K, value: V) -> None:
        """Requires that the key has this value."""
        self._require("map equals", key=self._key(key), value=self._values.encode(value))

    def require_version(self, key: K, version: int) -> None:
        """Requires that the entry has this version."""
        self._require("map version", key=self._key(key), version=version)

    def put(self, key: K, value: V, *, ttl: Duration | None = None) -> None:
        """Sets a value at the commit."""
        self._do("map put", key=self._key(key), value=self._values.encode(value), **timed("ttl", ttl))

    def remove(self, key: K) -> None:
        """Removes an entry at the commit."""
        self._do("map remove", key=self._key(key))

    def clear(self) -> None:
        """Removes all entries at the commit."""
        self._do("map clear")
