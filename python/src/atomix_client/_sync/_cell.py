# Generated from aio/_cell.py by tools/generate.py. Don't edit.
"""Operations on a single versioned value. Map entries and `Value` share them, as their routes work alike."""

import json
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, cast

from .._carry import Original
from .._codec import Codec, V, allows_none, decoded, is_untyped
from .._core.request import NO_BODY, Reply, Request
from .._core.transport import backoff
from .._errors import Conflict, NotDone
from .._records import Versioned
from .._time import Duration, limit, now
from . import _bridge
from ._grant import Fenceable
from ._handle import is_ok, read, write


def _unchanged(version: int | None) -> dict[str, str]:
    return {"If-None-Match": "*"} if version is None else {"If-Match": f'"{version}"'}


def _may_be_lossy(data: Any) -> bool:
    """Returns whether plain JSON may stand for infinity, NaN or bytes."""
    if isinstance(data, dict):
        return any(map(_may_be_lossy, data.values()))
    if isinstance(data, list):
        return all(type(it) is int and 0 <= it < 256 for it in data) or any(map(_may_be_lossy, data))
    return data is None


@dataclass
class Cell(Generic[V]):
    handle: Fenceable
    route: str
    ttl_route: str
    key: str | None
    """The JSON of a map entry's key."""
    codec: Codec[V]

    @property
    def query(self) -> dict[str, object]:
        return {} if self.key is None else {"key": self.key, "json_key": True}

    def get(self) -> Versioned[V] | None:
        reply = self._read()
        if not reply.is_ok:
            return None
        return Versioned(decoded(self.codec, reply.value, self.handle.path, self.key), reply.version)

    def put(self, value: V, ttl: Duration | None) -> int:
        request = self._put(self.codec.encode(value), {}, ttl_ms=limit("ttl", ttl))
        return write(self.handle._link, request, lambda reply: int(reply.data["version"]))

    def put_if(self, version: int | None, value: V, ttl: Duration | None) -> bool:
        request = self._put(self.codec.encode(value), _unchanged(version), ttl_ms=limit("ttl", ttl))
        return write(self.handle._link, request, is_ok)

    def remove(self, version: int | None = None) -> bool:
        return self._change("DELETE", self.route, {} if version is None else _unchanged(version))

    def update(self, change: Callable[[V | None], V], ttl: Duration | None) -> V:
        ttl_ms = limit("ttl", ttl)
        deadline = now() + self.handle._link.settings.timeout
        pauses = backoff()
        while True:
            old = self._read()
            original = None
            if old.is_ok:
                original = Original(self.codec, old.as_tagged(old.json), self.handle.path, self.key)
            new = change(original.value if original else None)
            if new is None:
                self._check_none(is_harmless=original is None or original.value is None)
                if original is None:
                    return cast(V, None)
            data = self.codec.encode(new)
            try:
                return self._replace(old, new, original.merged_with(new, data) if original else data, ttl_ms)
            except Conflict:
                if now() > deadline:
                    raise
            _bridge.sleep(next(pauses))

    def ttl(self) -> float | None:
        found = self.handle._find(self.ttl_route, **self.query)
        if found is None:
            return None
        return math.inf if found["ttl_ms"] is None else float(found["ttl_ms"] / 1000)

    def set_ttl(self, ttl: Duration | None) -> bool:
        return self._change("PUT", self.ttl_route, {}, {"ttl_ms": limit("ttl", ttl)})

    def _read(self) -> Reply:
        request = Request("GET", self.route + self.handle.path, self.query, accept=("not-found",))
        return read(self.handle._link, request)

    def _check_none(self, is_harmless: bool) -> None:
        if not (allows_none(self.codec) or (is_harmless and is_untyped(self.codec))):
            raise TypeError(
                "the function that you passed to `update` returned None: it must return the new value, even "
                "if it modifies the old one in place (to store None, give the handle a type that allows it)"
            )

    def _replace(self, old: Reply, value: V, data: Any, ttl_ms: int | None) -> V:
        """Writes the result of an update, unless the entry has changed since `old` was read.

        A 0.1.6 server can't keep a TTL, so there we ask for that only if the entry has one. It also sends
        plain JSON, and must convert that back to the stored types.
        """

        def parse(reply: Reply) -> V:
            if not reply.is_ok:
                raise Conflict(f"another client changed {self.handle.path} during the update")
            return value

        condition = _unchanged(old.version if old.is_ok else None)
        keeps_ttl = old.is_ok and ttl_ms is None and (old.is_tagged or self._expires())
        keeps_types = old.is_ok and not old.is_tagged and _may_be_lossy(old.json)
        while True:
            request = self._put(
                data, condition, ttl_ms=ttl_ms, keep_ttl=keeps_ttl or None, keep_types=keeps_types or None
            )
            if keeps_ttl:
                request.novelty = request.novelty or "keep the TTL in an `update` without `ttl`"
            try:
                return write(self.handle._link, request, parse)
            except NotDone as error:
                if keeps_ttl and error.code == "needs-upgrade" and not self._expires():
                    keeps_ttl = False
                elif keeps_types and error.code == "refused":
                    # The update changes a type, which `keep_types` doesn't allow.
                    self._check_finite(old)
                    keeps_types = False
                else:
                    raise

    def _expires(self) -> bool:
        return self.ttl() not in (None, math.inf)

    def _check_finite(self, old: Reply) -> None:
        """Fails if a `null` in the plain JSON of `old` stands for infinity or NaN."""
        place = (
            {"op": "value equals"} if self.key is None else {"op": "map equals", "key": json.loads(self.key)}
        )
        body = {"if": [{**place, "path": self.handle.path, "value": old.json}]}
        reply = read(
            self.handle._link, Request("POST", "transactions", body=body, accept=("condition-failed",))
        )
        if not reply.is_ok and (self._read()).etag == old.etag:
            raise NotDone(
                f"{self.handle.path}: this server is too old to keep infinity or NaN in an update that "
                "changes a field's type: upgrade it",
                "needs-upgrade",
            )

    def _put(self, data: Any, condition: dict[str, str], **options: object) -> Request:
        headers = self.handle._fence() | condition
        route = self.route + self.handle.path
        return Request(
            "PUT", route, self.query | options, data, headers=headers, accept=("condition-failed",)
        )

    def _change(self, method: str, route: str, condition: dict[str, str], body: Any = NO_BODY) -> bool:
        headers = self.handle._fence() | condition
        accept = ("not-found", "condition-failed")
        request = Request(method, route + self.handle.path, self.query, body, headers=headers, accept=accept)
        return write(self.handle._link, request, is_ok)
