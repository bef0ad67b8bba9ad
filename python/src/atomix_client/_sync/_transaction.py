# Generated from aio/_transaction.py by tools/generate.py. Don't edit.
"""Optimistic transactions.

Each read adds a condition that the data it returned is unchanged, and the commit checks those conditions.

The application must never see data from two different states, even in a transaction that will fail. A read
can make sure of that by checking all earlier reads again, but then the total cost is quadratic. Each such
check therefore notes the version of the state that it saw. A later read needs no check if the cluster is
still at that version, or if its result was written no later, because that state then had the same result.
Absent keys and counters have no version, so they need a check whenever the cluster has moved on.
"""

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._carry import Original, apply_change
from .._codec import Codec, V
from .._core.fan_out import note_submission
from .._core.link import Link
from .._core.protection import TransactionScope
from .._core.request import Reply, Request
from .._errors import AtomixError, Conflict, Fenced, Lost, NotDone, Unknown, Unmet
from .._records import Deferred
from .._tagged import dumps, tag, untag
from .._task_records import without_result
from .._time import Duration, limit
from . import _bridge
from ._grant import Guard, fence_of
from ._handle import Handle, nothing, read, write

if TYPE_CHECKING:
    from ._attempt import Attempt

Part = dict[str, Any]

_MAX_PARTS = 4096
_CHEAP_CHECKS = 32
"""Checking this many earlier reads costs less than the extra request that skipping the check may cause."""
_MAX_ADVANCE = 100_000
"""How far the cluster's version may advance before a read has to check the earlier ones again.

A restore brings back old values with their old versions. It also makes the cluster's version jump to the
current time in microseconds, which is much further than this.
"""
_HELD = {"lock": "lock held", "leadership": "election held", "task": "tasks held", "shard": "shards held"}


def timed(name: str, milliseconds: int | None) -> Part:
    return {} if milliseconds is None else {name: f"{milliseconds}ms"}


def _key_of(place: Part) -> str | None:
    return dumps(place["key"]) if "key" in place else None


class Transaction:
    """A set of changes to one or more resources that is applied atomically.

    Either all of a transaction's writes take effect, or none do. Start a transaction with
    `Client.transaction` or `Client.transact`. To read or write a resource in the transaction, call `within`
    on the resource's handle and use the handle that it returns. All handles must come from the same client as
    the transaction.

    When you use a transaction as a context manager, it commits at the end of the block. If the block raises
    an exception, the writes are discarded instead. Inside the block, a write that isn't part of the
    transaction raises `RuntimeError`, because it couldn't be discarded. While the block is open, the same
    goes for the asyncio tasks and `asyncio.to_thread` calls that it starts. Other clients, threads and tasks
    can write as usual.
    """

    def __init__(self, link: Link) -> None:
        self._link = link
        self._seen: list[Part] = []
        self._seen_at: int | None = None
        """The version of a state in which all of `_seen` is true."""
        self._reading = _bridge.mutex()
        """Makes concurrent reads take turns, because each must be consistent with all of the others."""
        self._rows: dict[tuple[str, str, str | None], Any] = {}
        """The results of the reads, by resource type, path and key."""
        self._writes: dict[str, dict[str | None, Part]] = {}
        """The net effect of the writes, by path and key. A write to a whole resource has no key."""
        self._originals: dict[tuple[str, str | None], Original[Any]] = {}
        """The values that were read and not removed since, by path and key."""
        self._conditions: list[Part] = []
        self._effects: list[Part] = []
        self._untraced: dict[int, Part] = {}
        """The submissions that we added trace headers to, as they would be without them, by position."""
        self._results: list[Any] = []
        self._attempts: list[Attempt[Any]] = []
        self._failure: NotDone | None = None
        """The error with which the commit was rejected."""
        self._is_over = False

    def require_held(self, guard: Guard) -> None:
        """Adds the condition that `guard` is still held when the transaction commits.

        If the guard's lock, leadership or task is no longer held, the commit raises `Fenced` and changes
        nothing.

        Raises:
            TypeError: `guard` has no fencing token. Read locks, permits and group memberships don't have one.
        """
        fence_of(guard)
        condition = {"op": _HELD[guard._holding.slot.kind], "path": guard.path, "token": guard.token}
        if condition not in self._conditions:
            self._require(condition)

    def commit(self) -> int | None:
        """Checks the transaction's conditions and applies all of its writes atomically.

        You can't use the transaction again after this call, even if the commit fails.

        Returns:
            The version that all of the writes share, or `None` if the transaction has no writes.

        Raises:
            Unmet: A condition is false.
            Conflict: A concurrent write changed something that the transaction read.
            Fenced: A guard that the transaction requires is no longer held.
            Lost: The worker lost a task that the transaction was supposed to complete, or the commit runs
                under a lost guard.
            Unknown: The commit may have taken effect. Use `Client.retry` to find out.
            RuntimeError: The transaction has already finished.
        """
        self._check_open()
        self._is_over = True
        conditions = self._seen + self._conditions
        if not (conditions or self._effects):
            return None
        try:
            return self._send(conditions)
        except NotDone as error:
            if not (error._is_too_large or error.code == "malformed"):
                raise
            # Neither tracing nor a task's result may make a transaction fail.
            cause = "too-large" if error._is_too_large else "unencodable"
            effects = [
                without_result(self._untraced.get(at, it), cause) for at, it in enumerate(self._effects)
            ]
            if all(new is old for new, old in zip(effects, self._effects, strict=True)):
                raise
        self._effects = effects
        return self._send(conditions)

    def _send(self, conditions: list[Part]) -> int | None:
        request = Request(
            "POST",
            "transactions",
            body={"if": conditions, "then": self._effects},
            accept=("condition-failed",),
        )
        if not self._effects:
            return self._conclude(read(self._link, request))
        request.is_fenced = any(condition["op"] in _HELD.values() for condition in conditions)
        # A fence counts as a part, and completing a task as two. A full transaction must still commit.
        parts = len(conditions) + len(self._effects) + len(self._attempts)
        request.max_fences = min(request.max_fences, _MAX_PARTS - parts)
        request.completes = [it._holding for it in self._attempts]
        fresh = [it._holding for it in self._attempts if not it._holding.is_completing]
        for holding in fresh:
            holding.is_completing = True
        try:
            return write(self._link, request, self._conclude)
        except (NotDone, Lost, RuntimeError) as error:
            for holding in fresh:
                holding.is_completing = isinstance(error, Unknown)
            self._failure = error if isinstance(error, NotDone) else None
            raise

    def __enter__(self) -> "Transaction":
        TransactionScope(self._link, lambda: not self._is_over).enter()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None and not self._is_over:
            self.commit()
        self._is_over = True

    def _conclude(self, reply: Reply) -> int | None:
        if not reply.is_ok:
            raise self._unmet(reply)
        self._results[:] = reply.data["then"]
        if any(effect["op"] == "tasks submit" for effect in self._effects):
            note_submission()
        for attempt in self._attempts:
            attempt._note_commit()
        version: int | None = reply.data["version"]
        return version

    def _unmet(self, reply: Reply) -> AtomixError:
        place = re.fullmatch(r"if\[(\d+)]", reply.problem["unmet"])
        if place is None:
            return Lost(
                "the transaction changed nothing, because this worker no longer holds the task: "
                f"{reply.detail}",
                "lost",
            )
        position = int(place[1])
        if position < len(self._seen):
            return Conflict(
                f"{self._seen[position]['path']} changed after the transaction read it: use `transact` "
                "to retry conflicts automatically"
            )
        condition = self._conditions[position - len(self._seen)]
        is_fence = condition["op"] in _HELD.values()
        return Fenced(reply.detail, "fenced") if is_fence else Unmet(reply.detail, reply.code)

    def _end_if_only_read(self) -> None:
        """Saves the commit of a transaction that only read, because all its reads came from one state."""
        self._is_over |= not (self._effects or self._conditions)

    def _check_open(self) -> None:
        if self._is_over:
            raise RuntimeError("this transaction has already ended: start a new one")

    def _require(self, condition: Part) -> None:
        self._check_open()
        self._conditions.append(condition)

    def _add_trace(self, headers: dict[str, str]) -> None:
        """Replaces the headers of the submission that was just added with ones that include its trace."""
        self._untraced[len(self._effects) - 1] = self._effects[-1]
        self._effects[-1] = self._effects[-1] | {"headers": headers}

    def _add(self, effect: Part, parse: Callable[[Any], V]) -> Deferred[V]:
        self._check_open()
        if effect["op"].startswith(("map ", "value ", "long ")):
            self._note_write(effect)
        elif effect["op"].startswith("set "):
            self._note_write(effect | {"key": effect["value"]} if "value" in effect else effect)
        self._effects.append(effect)
        return Deferred(self._results, len(self._effects) - 1, parse)

    def _note_write(self, effect: Part) -> None:
        writes = self._writes.setdefault(effect["path"], {})
        if effect["op"] == "long add" and "value" in (earlier := writes.get(None, {})):
            effect = earlier | {"value": earlier["value"] + effect["value"]}
        if "key" not in effect:
            writes.clear()
        writes[_key_of(effect)] = effect

    def _get(self, kind: str, places: list[Part], codec: Codec[V]) -> list[Original[V] | None]:
        """Reads values, and remembers them in case the transaction writes them back."""
        rows = self._read(kind, places)
        return [self._remember(place, row, codec) for place, row in zip(places, rows, strict=True)]

    def _remember(self, place: Part, row: Any, codec: Codec[V]) -> Original[V] | None:
        if row is None:
            return None
        name = place["path"], _key_of(place)
        original = Original(codec, row["value"], *name)
        original.earlier = self._originals.get(name)
        self._originals[name] = original
        return original

    def _encode(self, place: Part, codec: Codec[V], value: V) -> Any:
        """Encodes a value. If the transaction has read its place, the parts that it didn't touch are kept."""
        data = codec.encode(value)
        original = self._originals.get((place["path"], _key_of(place)))
        return data if original is None else original.merged_with(value, data)

    def _forget(self, place: Part) -> None:
        """Notes the removal of one key, or of everything at the path if `place` has no key."""
        if "key" in place:
            self._originals.pop((place["path"], _key_of(place)), None)
        else:
            self._originals = {at: it for at, it in self._originals.items() if at[0] != place["path"]}

    def _read(self, kind: str, places: list[Part]) -> list[Any]:
        """Returns the row at each place with this transaction's writes applied, or `None` if it is absent.

        A row's value is tagged JSON, unless it is a counter's.
        """
        names = [(kind, place["path"], _key_of(place)) for place in places]
        with self._reading:
            self._check_open()
            new = {name: place for name, place in zip(names, places, strict=True) if name not in self._rows}
            if new:
                reply = self._fetch([{"op": f"{kind} get", **place} for place in new.values()])
                for (name, place), row in zip(new.items(), reply.json["read"], strict=True):
                    self._rows[name] = self._note_read(kind, place, row)
        return [self._with_writes(self._rows[name], *name[1:]) for name in names]

    def _contains(self, place: Part) -> bool:
        """Returns whether the set at a place has its value, with this transaction's writes applied."""
        name = ("set", place["path"], dumps(place["value"]))
        with self._reading:
            self._check_open()
            if name not in self._rows:
                [row] = (self._fetch([{"op": "set contains", **place}])).json["read"]
                self._rows[name] = row["value"]
                self._seen.append({"op": "set present" if row["value"] else "set absent", **place})
        writes = self._writes.get(place["path"], {})
        effect = writes.get(name[2]) or writes.get(None)
        return bool(effect["op"] == "set add" if effect else self._rows[name])

    def _fetch(self, reads: list[Part]) -> Reply:
        """Returns results that belong to the same state as all earlier ones, or raises `Conflict`."""
        seen_at = self._seen_at
        if seen_at is not None and len(self._seen) > max(_CHEAP_CHECKS, len(reads)):
            reply = read(self._link, Request("POST", "transactions", body={"read": reads}))
            versions = (untag(row.get("version")) if row else None for row in reply.json["read"])
            is_unchanged = reply.read_version == seen_at or all(it and it <= seen_at for it in versions)
            if is_unchanged and seen_at <= (reply.read_version or 0) <= seen_at + _MAX_ADVANCE:
                return reply
        body = {"if": self._seen, "read": reads}
        request = Request("POST", "transactions", body=body, accept=("condition-failed",))
        reply = read(self._link, request)
        if not reply.is_ok:
            raise self._unmet(reply)
        self._seen_at = reply.read_version
        return reply

    def _note_read(self, kind: str, place: Part, row: Any) -> Any:
        """Adds the condition that `row` is unchanged, and returns the row with a tagged value."""
        if row is None:
            self._seen.append({"op": f"{kind} absent", **place})
            return None
        if kind == "long":
            number = untag(row["value"])
            self._seen.append({"op": "long equals", **place, "value": number})
            return {"value": number}
        self._seen.append({"op": f"{kind} version", **place, "version": untag(row["version"])})
        return {"value": row["value"]}

    def _with_writes(self, row: Any, path: str, key: str | None) -> Any:
        writes = self._writes.get(path, {})
        effect = writes.get(key) or writes.get(None)
        if effect is None:
            return row
        if effect["op"] == "long add":
            return {"value": row["value"] + effect["value"]}
        return {"value": tag(effect["value"])} if "value" in effect else None


class Within:
    """The base class of handles that use a resource as part of a transaction.

    The cluster checks all conditions against the state before any of the transaction's writes.
    """

    def __init__(self, transaction: Transaction, handle: Handle, guard: Guard | None = None) -> None:
        if transaction._link is not handle._link:
            raise ValueError(
                f"{handle!r} and the transaction belong to different clients: create both from the same "
                "client"
            )
        self._transaction = transaction
        self._path = handle.path
        if guard:
            transaction.require_held(guard)

    def _require(self, op: str, **fields: Any) -> None:
        self._transaction._require({"op": op, "path": self._path, **fields})

    def _update(
        self, op: str, place: Part, codec: Codec[V], change: Callable[[V | None], V], ttl: Duration | None
    ) -> V:
        """Reads the value at `place`, and writes the result of `change` with the operation `op`."""
        expiry = timed("ttl", limit("ttl", ttl)) or {"keep_ttl": True}
        [original] = self._transaction._get(op.split()[0], [place], codec)
        value, is_write = apply_change(codec, original, change)
        if is_write:
            self._do(op, **place, value=self._transaction._encode(place, codec, value), **expiry)
        return value

    def _do(self, op: str, **fields: Any) -> None:
        self._defer(op, nothing, **fields)

    def _defer(self, op: str, parse: Callable[[Any], V], **fields: Any) -> Deferred[V]:
        return self._transaction._add({"op": op, "path": self._path, **fields}, parse)
