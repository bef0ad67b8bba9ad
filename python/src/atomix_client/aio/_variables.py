"""Single values and counters."""

from collections.abc import Callable
from typing import Generic, overload

from .._codec import Codec, V, decoded
from .._core.link import Link
from .._core.request import Request
from .._records import Deferred, Versioned
from .._time import Duration, limit
from ._cell import Cell
from ._grant import Fenceable
from ._handle import is_ok, nothing, write
from ._transaction import Transaction, Within, timed
from ._watch import Watch, watch_states


class Value(Fenceable, Generic[V]):
    """A handle to a resource that stores a single value, such as a configuration setting.

    Get a handle with `Client.value`. The resource is empty until you set a value. Reads are linearizable,
    which means that a read sees every write that completed before the read started.

    Methods that store a value accept a `ttl` (time to live), after which the cluster removes the value. A
    `ttl` of zero raises `ValueError`. If you pass no `ttl`, `update` keeps the value's expiration time, and
    the other methods store a value that never expires.
    """

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    @overload
    async def get(self) -> V | None: ...
    @overload
    async def get(self, default: V) -> V: ...
    async def get(self, default: V | None = None) -> V | None:
        """Returns the stored value, or `default` if no value is set."""
        found = await self.get_versioned()
        return found.value if found else default

    async def get_versioned(self) -> Versioned[V] | None:
        """Returns the stored value together with its version, or `None` if no value is set.

        Pass the version to `replace_if` or `remove_if` to write only if the value hasn't changed since.
        """
        return await self._cell().get()

    async def set(self, value: V, *, ttl: Duration | None = None) -> int:
        """Stores `value`, replacing any existing value, and returns the new version.

        If you pass `ttl`, the value expires after that time. Otherwise it never expires, even if the previous
        value had a TTL.
        """
        return await self._cell().put(value, ttl)

    async def set_if_absent(self, value: V, *, ttl: Duration | None = None) -> bool:
        """Stores `value` only if no value is currently set.

        If you pass `ttl`, the new value expires after that time.

        Returns:
            `True` if the value was stored, or `False` if a value is already set.
        """
        return await self._cell().put_if(None, value, ttl)

    async def replace_if(self, value: V, *, version: int, ttl: Duration | None = None) -> bool:
        """Replaces the stored value only if it still has the given `version`.

        You get the version from `get_versioned` or `set`. As with `set`, `ttl` replaces the previous TTL.

        Returns:
            `True` if the value was replaced, or `False` if it was changed or removed.
        """
        return await self._cell().put_if(version, value, ttl)

    async def update(self, change: Callable[[V | None], V], *, ttl: Duration | None = None) -> V:
        """Atomically replaces the stored value with `change(old)`, and returns the new value.

        `change` receives the current value, or `None` if no value is set. If a concurrent write changes the
        value first, `change` is called again with the newer value, so it should have no side effects. If it
        returns `None` while no value is set, nothing is written.

        The value keeps its expiration time, unless you pass `ttl`. It also keeps the fields that the handle's
        type doesn't have, and concurrent calls take turns, as described for `Map.update`.

        Raises:
            Conflict: Concurrent writes kept interfering for longer than the client's `timeout`.
            NotDone: It is unclear whether the new value should keep a field that the type doesn't have.
            TypeError: `change` returned `None`, and the handle has no type that allows `None`.
        """
        return await self._cell().update(change, ttl)

    async def clear(self) -> None:
        """Removes the stored value, if there is one."""
        await self._cell().remove()

    async def remove_if(self, *, version: int) -> bool:
        """Removes the stored value only if it still has the given `version`.

        Returns:
            `True` if this call removed the value, or `False` if the value was changed or already removed.
        """
        return await self._cell().remove(int(version))

    async def ttl(self) -> float | None:
        """Returns the number of seconds until the stored value expires.

        The result is `math.inf` if the value never expires, and `None` if no value is set.
        """
        return await self._cell().ttl()

    async def renew(self, ttl: Duration) -> bool:
        """Makes the stored value expire after `ttl` from now, and returns whether a value is set."""
        return await self._cell().set_ttl(ttl)

    async def persist(self) -> bool:
        """Removes the stored value's TTL so that it never expires, and returns whether a value is set."""
        return await self._cell().set_ttl(None)

    def watch(self) -> Watch[V | None]:
        """Returns a `Watch` that yields the current value, and then each new value.

        The watch yields `None` when no value is set. After a failover, it continues with the latest value, so
        it may skip values that were stored in between.
        """
        return watch_states(
            self._link,
            f"values/events{self.path}",
            lambda it: None if it is None else decoded(self._codec, it, self.path),
        )

    def within(self, transaction: Transaction) -> "ValueWithin[V]":
        """Returns a handle that reads and writes this value as part of `transaction`.

        If this handle is `fenced`, the transaction commits only if the handle's guard is still held.
        """
        return ValueWithin(transaction, self)

    def _cell(self) -> Cell[V]:
        return Cell(self, "values/value", "values/ttl", None, self._codec)


class ValueWithin(Within, Generic[V]):
    """A handle that reads and writes a `Value` as part of a transaction.

    Get one with `Value.within`. Writes take effect when the transaction commits.

    The `require_*` methods add conditions, which the cluster checks at commit time against the state before
    the transaction's writes. If a condition is false, the commit raises `Unmet` and changes nothing.
    """

    def __init__(self, transaction: Transaction, handle: Value[V]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._codec = handle._codec

    async def get(self) -> V | None:
        """Returns the stored value, or `None` if no value is set.

        The result reflects this transaction's earlier writes. If a concurrent write changes the value
        afterward, the commit or a later read in the transaction raises `Conflict`.
        """
        [found] = await self._transaction._get("value", [{"path": self._path}], self._codec)
        return found.value if found else None

    def require_absent(self) -> None:
        """Adds the condition that no value is set."""
        self._require("value absent")

    def require_value(self, value: V) -> None:
        """Adds the condition that the stored value equals `value`."""
        self._require("value equals", value=self._codec.encode(value))

    def require_version(self, version: int) -> None:
        """Adds the condition that the stored value has the given `version`."""
        self._require("value version", version=version)

    def set(self, value: V, *, ttl: Duration | None = None) -> None:
        """Stores `value` when the transaction commits.

        If you pass `ttl`, the value expires after that time. Otherwise it never expires. If this transaction
        has read the value, it keeps the fields that the handle's type doesn't have, as with `Value.update`.
        To drop those fields, call `clear` first. To keep the expiration time, use `update`.
        """
        data = self._transaction._encode({"path": self._path}, self._codec, value)
        self._do("value set", value=data, **timed("ttl", limit("ttl", ttl)))

    async def update(self, change: Callable[[V | None], V], *, ttl: Duration | None = None) -> V:
        """Reads the value, stores `change(old)` when the transaction commits, and returns it.

        As with `Value.update`, the value keeps the fields that the handle's type doesn't have, and its
        expiration time unless you pass `ttl`. The read behaves like `get`.
        """
        return await self._update("value set", {"path": self._path}, self._codec, change, ttl)

    def clear(self) -> None:
        """Removes the stored value when the transaction commits."""
        self._do("value clear")
        self._transaction._forget({"path": self._path})


class Number(Fenceable):
    """A handle to a counter, a signed 64-bit integer that clients can change atomically.

    Get a handle with `Client.number`. A new counter starts at 0. In the Rust API, the same resource is called
    `DistributedLong`.
    """

    async def get(self) -> int:
        """Returns the counter's current value."""
        return int(await self._get("numbers/value"))

    async def set(self, value: int) -> None:
        """Sets the counter to `value`."""
        await write(self._link, self._setting(value, None), nothing)

    async def compare_and_set(self, expected: int, value: int) -> bool:
        """Sets the counter to `value` only if it currently equals `expected`.

        Returns:
            `True` if the counter was set, or `False` if it had a different value.
        """
        return await write(self._link, self._setting(value, int(expected)), is_ok)

    async def add(self, delta: int = 1) -> int:
        """Atomically adds `delta` to the counter, and returns the new value. `delta` may be negative."""
        request = Request("POST", f"numbers/add{self.path}", body=delta, headers=self._fence())
        return await write(self._link, request, lambda reply: int(reply.data))

    def watch(self) -> Watch[int]:
        """Returns a `Watch` that yields the counter's current value, and then each new value.

        After a failover, the watch continues with the latest value, so it may skip values in between.
        """
        return watch_states(self._link, f"numbers/events{self.path}", int)

    def within(self, transaction: Transaction) -> "NumberWithin":
        """Returns a handle that reads and writes this counter as part of `transaction`.

        If this handle is `fenced`, the transaction commits only if the handle's guard is still held.
        """
        return NumberWithin(transaction, self, self._guard)

    def _setting(self, value: int, expected: int | None) -> Request:
        query = {"if_equals": expected}
        return Request(
            "PUT",
            f"numbers/value{self.path}",
            query,
            value,
            headers=self._fence(),
            accept=("condition-failed",),
        )


class NumberWithin(Within):
    """A handle that reads and writes a counter as part of a transaction.

    Get one with `Number.within`. Writes take effect when the transaction commits.
    """

    async def get(self) -> int:
        """Returns the counter's value.

        The result reflects this transaction's earlier writes. If the counter has a different value by the
        time of the commit or of a later read in the transaction, that call raises `Conflict`.
        """
        [row] = await self._transaction._read("long", [{"path": self._path}])
        return int(row["value"])

    def require_value(self, value: int) -> None:
        """Adds the condition that the counter equals `value` before the transaction's writes.

        If the condition is false, the commit raises `Unmet` and changes nothing.
        """
        self._require("long equals", value=value)

    def set(self, value: int) -> None:
        """Sets the counter to `value` when the transaction commits."""
        self._do("long set", value=value)

    def add(self, delta: int = 1) -> Deferred[int]:
        """Adds `delta` to the counter when the transaction commits.

        This method doesn't read the counter, so it can't cause a conflict.

        Returns:
            A `Deferred` that provides the counter's new value after the commit.
        """
        return self._defer("long add", lambda row: int(row["value"]), value=delta)
