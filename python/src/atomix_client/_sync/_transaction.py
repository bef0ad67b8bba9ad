# Generated from aio/_transaction.py by tools/generate.py. Don't edit.
"""Optimistic transactions.

Each read adds a condition that the data it returned is unchanged. Later reads and the commit check those
conditions.
"""

import re
from collections.abc import Callable
from typing import Any

from .._codec import V, dumps
from .._core.link import Link
from .._core.request import Reply, Request
from .._errors import AtomixError, Conflict, Fenced, Lost, NotDone, Unmet
from .._records import Deferred
from .._time import Duration, milliseconds
from ._grant import Guard, fence_of
from ._handle import Handle, nothing, read, write

Part = dict[str, Any]

_HELD = {"lock": "lock held", "leadership": "election held", "task": "tasks held"}


def timed(name: str, duration: Duration | None) -> Part:
    return {} if duration is None else {name: f"{milliseconds(duration)}ms"}


class Transaction:
    """A set of changes to one or more resources that is applied atomically.

    Either all of a transaction's writes take effect, or none do. Start a transaction with
    `Client.transaction` or `Client.transact`. To read or write a resource in the transaction, call `within`
    on the resource's handle and use the handle that it returns. All handles must come from the same client as
    the transaction.

    When you use a transaction as a context manager, it commits at the end of the block. If the block raises
    an exception, the writes are discarded instead.
    """

    def __init__(self, link: Link) -> None:
        self._link = link
        self._seen: list[Part] = []
        self._rows: dict[str, Any] = {}
        self._conditions: list[Part] = []
        self._effects: list[Part] = []
        self._results: list[Any] = []
        self._attempts: list[Guard] = []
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
            Lost: The worker lost a task that the transaction was supposed to complete.
            Unknown: The commit may have taken effect. Use `Client.retry` to find out.
            RuntimeError: The transaction has already finished.
        """
        self._check_open()
        self._is_over = True
        conditions = self._seen + self._conditions
        if not (conditions or self._effects):
            return None
        request = Request(
            "POST",
            "transactions",
            body={"if": conditions, "then": self._effects},
            accept=("condition-failed",),
        )
        if not self._effects:
            return self._conclude(read(self._link, request))
        fresh = [it._holding for it in self._attempts if not it._holding.is_completing]
        for holding in fresh:
            holding.is_completing = True
        try:
            return write(self._link, request, self._conclude)
        except (NotDone, Lost):
            for holding in fresh:
                holding.is_completing = False
            raise

    def __enter__(self) -> "Transaction":
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None and not self._is_over:
            self.commit()
        self._is_over = True

    def _conclude(self, reply: Reply) -> int | None:
        if not reply.is_ok:
            raise self._unmet(reply)
        self._results[:] = reply.data["then"]
        for attempt in self._attempts:
            attempt._grants.completed(attempt._holding)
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
        is_fence = self._conditions[position - len(self._seen)]["op"] in _HELD.values()
        return Fenced(reply.detail, "fenced") if is_fence else Unmet(reply.detail, reply.code)

    def _check_open(self) -> None:
        if self._is_over:
            raise RuntimeError("this transaction has already ended: start a new one")

    def _require(self, condition: Part) -> None:
        self._check_open()
        self._conditions.append(condition)

    def _add(self, effect: Part, parse: Callable[[Any], V]) -> Deferred[V]:
        self._check_open()
        self._effects.append(effect)
        return Deferred(self._results, len(self._effects) - 1, parse)

    def _read(self, kind: str, place: Part) -> Any:
        """Returns the row at `place` with this transaction's writes applied, or `None` if it is absent."""
        self._check_open()
        name = dumps([kind, place])
        if name not in self._rows:
            body = {"if": self._seen, "read": [{"op": f"{kind} get", **place}]}
            reply = read(self._link, Request("POST", "transactions", body=body, accept=("condition-failed",)))
            if not reply.is_ok:
                raise self._unmet(reply)
            row = self._rows[name] = reply.data["read"][0]
            if row is None:
                self._seen.append({"op": f"{kind} absent", **place})
            elif kind == "long":
                self._seen.append({"op": "long equals", **place, "value": row["value"]})
            else:
                self._seen.append({"op": f"{kind} version", **place, "version": row["version"]})
        row = self._rows[name]
        for effect in self._effects:
            has_key = "key" not in effect or dumps(effect["key"]) == dumps(place.get("key"))
            if effect["path"] != place["path"] or not has_key:
                continue
            if effect["op"] == "long add":
                row = {"value": row["value"] + effect["value"]}
            else:
                row = effect if "value" in effect else None
        return row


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

    def _do(self, op: str, **fields: Any) -> None:
        self._defer(op, nothing, **fields)

    def _defer(self, op: str, parse: Callable[[Any], V], **fields: Any) -> Deferred[V]:
        return self._transaction._add({"op": op, "path": self._path, **fields}, parse)
