# Generated from aio/_cell.py by tools/generate.py. Don't edit.
"""Operations on a single versioned value. Map entries and `Value` share them, as their routes work alike."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic

from .._codec import Codec, V
from .._core.request import NO_BODY, Reply, Request
from .._core.transport import backoff
from .._erased_fields import ErasedFields
from .._errors import Conflict
from .._records import Versioned
from .._time import Duration, milliseconds, now
from . import _bridge
from ._grant import Fenceable
from ._handle import is_ok, read, write


def _unchanged(version: int | None) -> dict[str, str]:
    return {"If-None-Match": "*"} if version is None else {"If-Match": f'"{version}"'}


@dataclass
class Cell(Generic[V]):
    handle: Fenceable
    route: str
    ttl_route: str
    query: dict[str, object]
    codec: Codec[V]
    erased_fields: ErasedFields

    def get(self) -> Versioned[V] | None:
        reply = self._read()
        return Versioned(self.codec.decode(reply.data), reply.version) if reply.is_ok else None

    def put(self, value: V, ttl: Duration | None) -> int:
        return write(self.handle._link, self._put(value, ttl, {}), lambda reply: int(reply.data["version"]))

    def put_if(self, version: int | None, value: V, ttl: Duration | None) -> bool:
        return write(self.handle._link, self._put(value, ttl, _unchanged(version)), is_ok)

    def remove(self, version: int | None = None) -> bool:
        return self._change("DELETE", self.route, {} if version is None else _unchanged(version))

    def update(self, change: Callable[[V | None], V], ttl: Duration | None) -> V:
        deadline = now() + self.handle._link.settings.timeout
        pauses = backoff()
        while True:
            old = self._read()
            new = change(self.codec.decode(old.data) if old.is_ok else None)
            try:
                return self._replace(old, new, ttl)
            except Conflict:
                if now() > deadline:
                    raise
            _bridge.sleep(next(pauses))

    def ttl(self) -> float | None:
        found = self.handle._find(self.ttl_route, **self.query)
        if found is None:
            return None
        return float("inf") if found["ttl_ms"] is None else float(found["ttl_ms"] / 1000)

    def set_ttl(self, ttl: Duration | None) -> bool:
        return self._change("PUT", self.ttl_route, {}, {"ttl_ms": milliseconds(ttl)})

    def _read(self) -> Reply:
        request = Request("GET", self.route + self.handle.path, self.query, accept=("not-found",))
        return read(self.handle._link, request)

    def _replace(self, old: Reply, value: V, ttl: Duration | None) -> V:
        request = self._put(value, ttl, _unchanged(old.version if old.is_ok else None))
        stored, written = old.content if old.is_ok else None, request.content

        def parse(reply: Reply) -> V:
            if not reply.is_ok:
                raise Conflict(f"another client changed {self.handle.path} during the update")
            if stored and written:
                self.erased_fields.check(self.handle.path, self.codec, stored, written)
            return value

        return write(self.handle._link, request, parse)

    def _put(self, value: V, ttl: Duration | None, condition: dict[str, str]) -> Request:
        query = {**self.query, "ttl_ms": milliseconds(ttl)}
        headers = self.handle._fence() | condition
        body = self.codec.encode(value)
        return Request(
            "PUT", self.route + self.handle.path, query, body, headers=headers, accept=("condition-failed",)
        )

    def _change(self, method: str, route: str, condition: dict[str, str], body: Any = NO_BODY) -> bool:
        headers = self.handle._fence() | condition
        accept = ("not-found", "condition-failed")
        request = Request(method, route + self.handle.path, self.query, body, headers=headers, accept=accept)
        return write(self.handle._link, request, is_ok)
