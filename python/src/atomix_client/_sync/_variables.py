# Generated from aio/_variables.py by tools/generate.py. Don't edit.
"""Values and numbers."""

from collections.abc import Callable
from typing import Generic, overload

from .._codec import Codec, V
from .._core.link import Link
from .._core.request import Request
from .._records import Deferred, Versioned
from .._time import Duration
from ._cell import Cell
from ._grant import Fenceable
from ._handle import is_ok, nothing, write
from ._transaction import Transaction, Within, timed
from ._watch import Watch, watch_states


class Value(Fenceable, Generic[V]):
    """One value, or none. Reads are linearizable. A write without `ttl` makes the value stay."""

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    @overload
    def get(self) -> V | None: ...
    @overload
    def get(self, default: V) -> V: ...
    def get(self, default: V | None = None) -> V | None:
        """Returns the value, or the default."""
        found = self.get_versioned()
        return found.value if found else default

    def get_versioned(self) -> Versioned[V] | None:
        """Returns the value with its version, for `replace_if` and `remove_if`."""
        return self._cell().get()

    def set(self, value: V, *, ttl: Duration | None = None) -> int:
        """Sets the value, and returns its version. The cluster removes it after `ttl`."""
        return self._cell().put(value, ttl)

    def set_if_absent(self, value: V, *, ttl: Duration | None = None) -> bool:
        """Sets the first value, and returns `False` if there is one."""
        return self._cell().put_if(None, value, ttl)

    def replace_if(self, value: V, *, version: int, ttl: Duration | None = None) -> bool:
        """Replaces the value with this version, and returns `False` if it has changed."""
        return self._cell().put_if(version, value, ttl)

    def update(self, change: Callable[[V | None], V], *, ttl: Duration | None = None) -> V:
        """Stores and returns `change(old)`. After a competing write, it calls `change` again."""
        return self._cell().update(change, ttl)

    def clear(self) -> None:
        """Removes the value."""
        self._cell().remove()

    def remove_if(self, *, version: int) -> bool:
        """Removes the value with this version, and returns `False` if it has changed."""
        return self._cell().remove(int(version))

    def ttl(self) -> float | None:
        """Returns the seconds that the value has left: infinity if it stays, and `None` if there is none."""
        return self._cell().ttl()

    def renew(self, ttl: Duration) -> bool:
        """Lets the value live for this time from now. Returns whether there is one."""
        return self._cell().set_ttl(ttl)

    def persist(self) -> bool:
        """Lets the value stay. Returns whether there is one."""
        return self._cell().set_ttl(None)

    def watch(self) -> Watch[V | None]:
        """Follows the value, beginning with the present one. After a failover it goes on with the latest."""
        return watch_states(
            self._link, f"values/events{self.path}", lambda it: None if it is None else self._codec.decode(it)
        )

    def within(self, transaction: Transaction) -> "ValueWithin[V]":
        """Joins a transaction."""
        return ValueWithin(transaction, self)

    def _cell(self) -> Cell[V]:
        return Cell(self, "values/value", "values/ttl", {}, self._codec)


class ValueWithin(Within, Generic[V]):
    """A value in a transaction."""

    def __init__(self, transaction: Transaction, handle: Value[V]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._codec = handle._codec

    def get(self) -> V | None:
        """Reads the value, after the transaction's own writes. The commit checks that it is unchanged."""
        row = self._transaction._read("value", {"path": self._path})
        return self._codec.decode(row["value"]) if row else None

    def require_absent(self) -> None:
        """Requires that there is no value."""
        self._require("value absent")

    def require_value(self, value: V) -> None:
        """Requires this value."""
        self._require("value equals", value=self._codec.encode(value))

    def require_version(self, version: int) -> None:
        """Requires this version."""
        self._require("value version", version=version)

    def set(self, value: V, *, ttl: Duration | None = None) -> None:
        """Sets the value at the commit."""
        self._do("value set", value=self._codec.encode(value), **timed("ttl", ttl))

    def clear(self) -> None:
        """Removes the value at the commit."""
        self._do("value clear")


class Number(Fenceable):
    """A signed integer of 64 bits, which begins at 0. Rust calls it `DistributedLong`."""

    def get(self) -> int:
        """Returns the number."""
        return int(self._get("numbers/value"))

    def set(self, value: int) -> None:
        """Sets the number."""
        write(self._link, self._setting(value, None), nothing)

    def compare_and_set(self, expected: int, value: int) -> bool:
        """Replaces the expected number, and returns `False` if there is another."""
        return write(self._link, self._setting(value, int(expected)), is_ok)

    def add(self, delta: int = 1) -> int:
        """Adds to the number, and returns the sum."""
        request = Request("POST", f"numbers/add{self.path}", body=delta, headers=self._fence())
        return write(self._link, request, lambda reply: int(reply.data))

    def watch(self) -> Watch[int]:
        """Follows the number, beginning with the present one. After a failover it goes on with the latest."""
        return watch_states(self._link, f"numbers/events{self.path}", int)

    def within(self, transaction: Transaction) -> "NumberWithin":
        """Joins a transaction."""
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
    """A number in a transaction."""

    def get(self) -> int:
        """Reads the number, after the transaction's own writes. The commit checks that it is unchanged."""
        row = self._transaction._read("long", {"path": self._path})
        return int(row["value"])

    def require_value(self, value: int) -> None:
        """Requires this number."""
        self._require("long equals", value=value)

    def set(self, value: int) -> None:
        """Sets the number at the commit."""
        self._do("long set", value=value)

    def add(self, delta: int = 1) -> Deferred[int]:
        """Adds at the commit. It reads nothing, so it can't conflict. The result is the sum."""
        return self._defer("long add", lambda row: int(row["value"]), value=delta)
