"""Maps."""

import json
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from typing import Any, Generic, Literal, cast, overload

from .._codec import Codec, K, V, decoded
from .._core.link import Link
from .._core.map_feed import PAGE, Entry, MapFeed
from .._core.request import Request
from .._core.synced_feed import SYNCED, SyncedFeed
from .._errors import Undecodable
from .._records import Change, Synced, Versioned
from .._tagged import dumps
from .._time import Duration, limit
from ._cell import Cell
from ._grant import Fenceable
from ._handle import nothing, write
from ._transaction import Part, Transaction, Within, timed
from ._watch import View, Watch


class Map(Fenceable, Generic[K, V]):
    """A handle to a replicated map, whose entries are sorted by key.

    Get a handle with `Client.map`. Reads are linearizable, which means that a read sees every write that
    completed before the read started.

    Methods that store a value accept a `ttl` (time to live), after which the cluster removes the entry. A
    `ttl` of zero raises `ValueError`. If you pass no `ttl`, `update` keeps the entry's expiration time, and
    the other methods store an entry that never expires.
    """

    def __init__(self, link: Link, path: str, keys: Codec[K], values: Codec[V]) -> None:
        super().__init__(link, path)
        self._keys = keys
        self._values = values

    @overload
    async def get(self, key: K) -> V | None: ...
    @overload
    async def get(self, key: K, default: V) -> V: ...
    async def get(self, key: K, default: V | None = None) -> V | None:
        """Returns the value for `key`, or `default` if the key isn't in the map."""
        entry = await self.get_versioned(key)
        return entry.value if entry else default

    @overload
    async def get_many(self, keys: Iterable[K]) -> list[V | None]: ...
    @overload
    async def get_many(self, keys: Iterable[K], default: V) -> list[V]: ...
    async def get_many(self, keys: Iterable[K], default: V | None = None) -> list[V | None] | list[V]:
        """Returns the value for each of `keys` in order, with `default` for a key that isn't in the map.

        This takes one request, and all of the values come from the same moment.

        Raises:
            NotDone: There are more than 4,096 keys, or their values total more than 3 MiB.
        """
        return await self.within(Transaction(self._link)).get_many(keys, cast(V, default))

    async def get_versioned(self, key: K) -> Versioned[V] | None:
        """Returns the value for `key` together with its version, or `None` if the key isn't in the map.

        Pass the version to `replace_if` or `remove_if` to write only if the entry hasn't changed since.
        """
        return await self._cell(key).get()

    async def contains_key(self, key: K) -> bool:
        """Returns whether `key` is in the map."""
        return await self.ttl(key) is not None

    async def put(self, key: K, value: V, *, ttl: Duration | None = None) -> int:
        """Stores `value` under `key`, replacing any existing value, and returns the entry's new version.

        If you pass `ttl`, the entry expires after that time. Otherwise it never expires, even if it had a TTL
        before.
        """
        return await self._cell(key).put(value, ttl)

    async def put_if_absent(self, key: K, value: V, *, ttl: Duration | None = None) -> bool:
        """Stores `value` under `key` only if the key isn't in the map yet.

        If you pass `ttl`, the new entry expires after that time.

        Returns:
            `True` if the entry was added, or `False` if the key already exists.
        """
        return await self._cell(key).put_if(None, value, ttl)

    async def replace_if(self, key: K, value: V, *, version: int, ttl: Duration | None = None) -> bool:
        """Replaces the value for `key` only if the entry still has the given `version`.

        You get the version from `get_versioned` or `put`. As with `put`, `ttl` replaces the entry's TTL.

        Returns:
            `True` if the value was replaced, or `False` if the entry was changed or removed.
        """
        return await self._cell(key).put_if(version, value, ttl)

    async def update(self, key: K, change: Callable[[V | None], V], *, ttl: Duration | None = None) -> V:
        """Atomically replaces the value for `key` with `change(old)`, and returns the new value.

        `change` receives the current value, or `None` if the key isn't in the map. If a concurrent write
        changes the entry first, `change` is called again with the newer value, so it should have no side
        effects. If it returns `None` for a key that isn't in the map, nothing is written.

        The entry keeps its expiration time, unless you pass `ttl`. It also keeps the fields that the handle's
        type doesn't have, except inside a part that you remove or replace with another class. A list item
        keeps them if you modify it in place or leave it unchanged.

        If several threads or asyncio tasks update one key through the same client, they take turns, so that
        they don't conflict. Each call makes its own write, which watches report.

        Raises:
            Conflict: Concurrent writes kept interfering for longer than the client's `timeout`.
            NotDone: It is unclear whether the new value should keep a field that the type doesn't have. The
                error names the field. Use `put` to replace the whole value.
            TypeError: `change` returned `None`, and the handle has no type that allows `None`.
        """
        return await self._cell(key).update(change, ttl)

    async def remove(self, key: K) -> bool:
        """Removes the entry for `key`, and returns whether the entry existed."""
        return await self._cell(key).remove()

    async def remove_if(self, key: K, *, version: int) -> bool:
        """Removes the entry for `key` only if it still has the given `version`.

        Returns:
            `True` if this call removed the entry, or `False` if the entry was changed or already removed.
        """
        return await self._cell(key).remove(int(version))

    async def clear(self) -> None:
        """Removes all entries from the map."""
        await write(
            self._link,
            Request("DELETE", f"maps/entries{self.path}", {"all": True}, headers=self._fence()),
            nothing,
        )

    async def ttl(self, key: K) -> float | None:
        """Returns the number of seconds until the entry for `key` expires.

        The result is `math.inf` if the entry never expires, and `None` if the key isn't in the map.
        """
        return await self._cell(key).ttl()

    async def renew(self, key: K, ttl: Duration) -> bool:
        """Makes the entry for `key` expire after `ttl` from now, and returns whether the entry exists."""
        return await self._cell(key).set_ttl(ttl)

    async def persist(self, key: K) -> bool:
        """Removes the TTL of the entry for `key` so that it never expires.

        Returns:
            Whether the entry exists.
        """
        return await self._cell(key).set_ttl(None)

    async def items(
        self,
        *,
        prefix: str | None = None,
        start: K | None = None,
        stop: K | None = None,
        reverse: bool = False,
    ) -> AsyncIterator[tuple[K, V]]:
        """Yields the map's entries as `(key, value)` pairs, sorted by key.

        The entries are fetched one page at a time, so they aren't a snapshot and may reflect concurrent
        writes. An entry that doesn't change during the iteration appears exactly once.

        Args:
            prefix: Selects only the string keys that start with this prefix. You can't combine it with
                `start` or `stop`.
            start: The lower bound of the keys, inclusive.
            stop: The upper bound of the keys, exclusive.
            reverse: Whether to yield the entries in descending order.
        """
        query: dict[str, object] = {"prefix": prefix, "backwards": reverse, "json_key": True, "limit": PAGE}
        for name, bound in (("from", start), ("to", stop)):
            if bound is not None:
                query[name] = dumps(self._keys.encode(bound))
        while True:
            page = await self._get("maps/entries", **query)
            for entry in page["entries"]:
                place = self.path, dumps(entry["key"])
                yield decoded(self._keys, entry["key"], *place), decoded(self._values, entry["value"], *place)
            if page["next"] is None:
                return
            query["page"] = page["next"]

    @overload
    def watch(
        self, *, prefix: str | None = None, current_first: bool = False, syncing: Literal[False] = False
    ) -> Watch[Change[K, V]]: ...
    @overload
    def watch(
        self, *, prefix: str | None = None, current_first: bool = False, syncing: bool
    ) -> Watch[Change[K, V] | Synced]: ...
    def watch(
        self, *, prefix: str | None = None, current_first: bool = False, syncing: bool = False
    ) -> Watch[Any]:
        """Returns a `Watch` that yields a `Change` when an entry is added, updated or removed.

        If the watch misses events because of a failover or because you fell too far behind, it reads the
        entries again and reports the differences. You therefore always end up at the current state, but
        several changes to one key may arrive as a single change.

        To compute those differences, the watch keeps all watched entries in memory. For a large map, you
        should pass a `prefix` or use `watch_key`.

        Args:
            prefix: Watches only the string keys that start with this prefix.
            current_first: Whether to start by reporting each existing entry as `"added"`.
            syncing: Whether to report the existing entries as with `current_first`, and then yield `Synced`.
                The watch yields `Synced` again each time it has caught up after missing events.
        """
        return self._watch({"prefix": prefix}, current_first, syncing)

    @overload
    def watch_key(
        self, key: K, *, current_first: bool = False, syncing: Literal[False] = False
    ) -> Watch[Change[K, V]]: ...
    @overload
    def watch_key(
        self, key: K, *, current_first: bool = False, syncing: bool
    ) -> Watch[Change[K, V] | Synced]: ...
    def watch_key(self, key: K, *, current_first: bool = False, syncing: bool = False) -> Watch[Any]:
        """Returns a `Watch` that yields a `Change` when the entry for `key` is added, updated or removed.

        As with `watch`, several changes may arrive as one after a failover or if you fall too far behind.

        Args:
            key: The key to watch.
            current_first: Whether to start by reporting the existing entry, if any, as `"added"`.
            syncing: Whether to report the existing entry, if any, and then yield `Synced`. See `watch`.
        """
        return self._watch(self._cell(key).query, current_first, syncing)

    def view(self, *, prefix: str | None = None) -> View[K, V]:
        """Returns a `View`, a read-only local copy of the map that the client keeps up to date.

        Before you read from the view, you must enter it as a context manager or call its `open` method.

        Args:
            prefix: Copies only the entries whose string keys start with this prefix.
        """
        return View(self._link, self.path, prefix, self._keys, self._values)

    def within(self, transaction: Transaction) -> "MapWithin[K, V]":
        """Returns a handle that reads and writes this map as part of `transaction`.

        If this handle is `fenced`, the transaction commits only if the handle's guard is still held.
        """
        return MapWithin(transaction, self)

    def _cell(self, key: K) -> Cell[V]:
        return Cell(self, "maps/entry", "maps/ttl", dumps(self._keys.encode(key)), self._values)

    def _watch(self, query: dict[str, Any], current_first: bool, syncing: bool) -> Watch[Any]:
        if syncing:
            return Watch(self._link, lambda it: SyncedFeed(it, self.path, query), self._change_or_marker)
        return Watch(
            self._link, lambda it: MapFeed(it, self.path, query, current_first=current_first), self._change
        )

    def _change_or_marker(self, item: Any) -> Change[K, V] | Synced:
        if isinstance(item, Exception):
            raise item
        return Synced() if item is SYNCED else self._change(item)

    def _change(self, pair: tuple[Entry | None, Entry | None]) -> Change[K, V]:
        old, new = pair
        entry = new or old
        assert entry
        place = self.path, dumps(entry.key)
        after = decoded(self._values, new.value, *place) if new else None
        key = decoded(self._keys, entry.key, *place)
        if old:
            with suppress(Undecodable):
                return Change("updated" if new else "removed", key, after, self._values.decode(old.value))
        return Change("added" if new else "removed", key, after, None)


class MapWithin(Within, Generic[K, V]):
    """A handle that reads and writes a map as part of a transaction.

    Get one with `Map.within`. Writes take effect when the transaction commits.

    The `require_*` methods add conditions, which the cluster checks at commit time against the state before
    the transaction's writes. If a condition is false, the commit raises `Unmet` and changes nothing.
    """

    def __init__(self, transaction: Transaction, handle: Map[K, V]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._keys = handle._keys
        self._values = handle._values

    @overload
    async def get(self, key: K) -> V | None: ...
    @overload
    async def get(self, key: K, default: V) -> V: ...
    async def get(self, key: K, default: V | None = None) -> V | None:
        """Returns the value for `key`, or `default` if the key isn't in the map.

        The result reflects this transaction's earlier writes. If a concurrent write changes the entry
        afterward, the commit or a later read in the transaction raises `Conflict`.
        """
        [found] = await self._transaction._get("map", [self._place(key)], self._values)
        return found.value if found else default

    @overload
    async def get_many(self, keys: Iterable[K]) -> list[V | None]: ...
    @overload
    async def get_many(self, keys: Iterable[K], default: V) -> list[V]: ...
    async def get_many(self, keys: Iterable[K], default: V | None = None) -> list[V | None] | list[V]:
        """Returns the value for each of `keys` in order, with `default` for a key that isn't in the map.

        This behaves like calling `get` for each key, but reads all of the keys together, which is much
        faster. Each key counts toward the transaction's limit of 4,096 reads, conditions and writes. The
        values from one call may total 3 MiB.
        """
        if isinstance(keys, str | bytes):
            raise TypeError("`keys` is a single string: pass a list of keys, or call `get`")
        found = await self._transaction._get("map", [self._place(key) for key in keys], self._values)
        return [it.value if it else default for it in found]

    def require_absent(self, key: K) -> None:
        """Adds the condition that `key` isn't in the map."""
        self._require("map absent", key=self._key(key))

    def require_present(self, key: K) -> None:
        """Adds the condition that `key` is in the map."""
        self._require("map present", key=self._key(key))

    def require_value(self, key: K, value: V) -> None:
        """Adds the condition that the value for `key` equals `value`."""
        self._require("map equals", key=self._key(key), value=self._values.encode(value))

    def require_version(self, key: K, version: int) -> None:
        """Adds the condition that the entry for `key` has the given `version`."""
        self._require("map version", key=self._key(key), version=version)

    def put(self, key: K, value: V, *, ttl: Duration | None = None) -> None:
        """Stores `value` under `key` when the transaction commits.

        If you pass `ttl`, the entry expires after that time. Otherwise it never expires. If this transaction
        has read the entry, it keeps the fields that the handle's type doesn't have, as with `Map.update`. To
        drop those fields, call `remove` first. To keep the expiration time, use `update`.
        """
        place = self._place(key)
        data = self._transaction._encode(place, self._values, value)
        self._do("map put", **place, value=data, **timed("ttl", limit("ttl", ttl)))

    async def update(self, key: K, change: Callable[[V | None], V], *, ttl: Duration | None = None) -> V:
        """Reads the value for `key`, stores `change(old)` when the transaction commits, and returns it.

        As with `Map.update`, the entry keeps the fields that the handle's type doesn't have, and its
        expiration time unless you pass `ttl`. The read behaves like `get`.
        """
        return await self._update("map put", self._place(key), self._values, change, ttl)

    def remove(self, key: K) -> None:
        """Removes the entry for `key` when the transaction commits."""
        self._do("map remove", key=self._key(key))
        self._transaction._forget(self._place(key))

    def clear(self) -> None:
        """Removes all entries from the map when the transaction commits."""
        self._do("map clear")
        self._transaction._forget({"path": self._path})

    def _key(self, key: K) -> Any:
        # Keys are plain JSON, in which bytes are a list.
        data = self._keys.encode(key)
        return data if type(data) is str else json.loads(dumps(data))

    def _place(self, key: K) -> Part:
        return {"path": self._path, "key": self._key(key)}
