"""Operations on a single versioned value. Map entries and `Value` share them, as their routes work alike."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic

from .._carry import Original, apply_change
from .._codec import Codec, V, decoded
from .._core.protection import check_outside_transaction
from .._core.replacement import Replacement, unchanged
from .._core.request import NO_BODY, Reply, Request
from .._core.transport import backoff
from .._core.updates import Turn
from .._errors import Conflict, Unknown
from .._measuring import TimedCall
from .._records import Versioned
from .._tagged import is_lossless, serialize, tag
from .._time import Duration, limit, now
from . import _bridge
from ._grant import Fenceable
from ._handle import find_guards, is_ok, read, write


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

    async def get(self) -> Versioned[V] | None:
        reply = await self._read()
        if not reply.is_ok:
            return None
        return Versioned(decoded(self.codec, reply.value, self.handle.path, self.key), reply.version)

    async def put(self, value: V, ttl: Duration | None) -> int:
        request = self._put(self.codec.encode(value), {}, ttl_ms=limit("ttl", ttl))
        return await write(self.handle._link, request, lambda reply: int(reply.data["version"]))

    async def put_if(self, version: int | None, value: V, ttl: Duration | None) -> bool:
        request = self._put(self.codec.encode(value), unchanged(version), ttl_ms=limit("ttl", ttl))
        return await write(self.handle._link, request, is_ok)

    async def remove(self, version: int | None = None) -> bool:
        return await self._change("DELETE", self.route, {} if version is None else unchanged(version))

    async def update(self, change: Callable[[V | None], V], ttl: Duration | None) -> V:
        link, path = self.handle._link, self.handle.path
        ttl_ms, fence, guards = limit("ttl", ttl), self.handle._fence(), await find_guards(link)
        entry = Replacement(link, self.route, path, self.query, ttl_ms=ttl_ms, fence=fence, guards=guards)
        deadline = math.inf
        pauses = backoff()
        is_retry = False
        with TimedCall(self.route):
            while True:
                turn = Turn(link.local.updates, entry, is_retry=is_retry)
                try:
                    if result := await self._take(turn, change):
                        return result[0]
                finally:
                    turn.leave()
                # Count from the first conflict, because the caller may have waited in a long line.
                deadline = min(deadline, now() + link.settings.timeout)
                if now() > deadline:
                    raise self._conflict()
                is_retry = True
                await _bridge.sleep(next(pauses))

    async def ttl(self) -> float | None:
        found = await self.handle._find(self.ttl_route, **self.query)
        if found is None:
            return None
        return math.inf if found["ttl_ms"] is None else float(found["ttl_ms"] / 1000)

    async def set_ttl(self, ttl: Duration | None) -> bool:
        return await self._change("PUT", self.ttl_route, {}, {"ttl_ms": limit("ttl", ttl)})

    async def _read(self) -> Reply:
        request = Request("GET", self.route + self.handle.path, self.query, accept=("not-found",))
        return await read(self.handle._link, request)

    async def _take(self, turn: Turn, change: Callable[[V | None], V]) -> tuple[V] | None:
        """Returns the result of one try at an update, or `None` after a conflict."""
        old = await _bridge.run(turn.join())
        try:
            value, new = self._changed(old, change)
        except Exception:
            if await _bridge.run(turn.answer(None)):
                raise
            return None

        def parse_retry(reply: Reply) -> V:
            if not reply.is_ok:
                raise self._conflict()
            return value

        try:
            return (value,) if await _bridge.run(turn.answer(new)) else None
        except Unknown as error:
            if error._request:
                error._request.parse = parse_retry
            raise

    def _changed(self, old: Reply, change: Callable[[V | None], V]) -> tuple[V, Reply | None]:
        """Calls the application's function. Returns its result, and the encoding to store, if any."""
        original = None
        if old.is_ok:
            stored = old.json if old.is_tagged or b'"$' not in old.content else tag(old.json)
            original = Original(
                self.codec, stored, self.handle.path, self.key, is_lossless=is_lossless(old.content)
            )
        value, is_write = apply_change(self.codec, original, change)
        if not is_write:
            return value, None
        check_outside_transaction(self.handle._link, f"this write (PUT {self.route}{self.handle.path})")
        data = self.codec.encode(value)
        content, is_tagged = serialize(original.merged_with(value, data) if original else data)
        return value, Reply(200, content, is_tagged=is_tagged)

    def _conflict(self) -> Conflict:
        return Conflict(f"another client changed {self.handle.path} during the update")

    def _put(self, data: Any, condition: dict[str, str], **options: object) -> Request:
        headers = self.handle._fence() | condition
        route = self.route + self.handle.path
        return Request(
            "PUT", route, self.query | options, data, headers=headers, accept=("condition-failed",)
        )

    async def _change(self, method: str, route: str, condition: dict[str, str], body: Any = NO_BODY) -> bool:
        headers = self.handle._fence() | condition
        accept = ("not-found", "condition-failed")
        request = Request(method, route + self.handle.path, self.query, body, headers=headers, accept=accept)
        return await write(self.handle._link, request, is_ok)
