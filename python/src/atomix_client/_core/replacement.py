"""The requests of an `update`: a read, and a write that applies only if the entry hasn't changed since."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from .._errors import AtomixError
from .._tagged import Serialized
from .guarding import GrantScope
from .link import Link
from .protection import Protection
from .request import Reply, Request


def unchanged(version: int | None) -> dict[str, str]:
    """Returns the header that requires an entry to have `version`, or to be absent."""
    return {"If-None-Match": "*"} if version is None else {"If-Match": f'"{version}"'}


class Replacement:
    """Reads and writes a map entry or a value for one caller."""

    def __init__(
        self,
        link: Link,
        route: str,
        path: str,
        query: Mapping[str, Any],
        *,
        ttl_ms: int | None,
        fence: dict[str, str],
        guards: list[GrantScope],
    ) -> None:
        self.transport = link.local.transport
        self._link = link
        self._route = route + path
        self._query = query
        self._ttl_ms = ttl_ms
        self._fence = fence
        self._guards = guards
        self.place = (self._route, query.get("key"))

    async def read(self) -> Reply:
        return await self.transport.call(Request("GET", self._route, self._query, accept=("not-found",)))

    async def write(self, old: Reply, new: Reply, check: Callable[[], None]) -> Reply | None:
        """Stores `new` and returns it with its version, or `None` if the entry has changed since `old`.

        `check` runs before each attempt, and raises an error to prevent it.
        """
        data = Serialized(new.content, new.is_tagged)
        headers = self._fence | unchanged(old.version if old.is_ok else None)
        keeps_ttl = old.is_ok and self._ttl_ms is None
        query = {**self._query, "ttl_ms": self._ttl_ms, "keep_ttl": keeps_ttl or None}
        request = Request("PUT", self._route, query, data, headers=headers, accept=("condition-failed",))
        reply = await self._send(request, check)
        return replace(new, etag=str(reply.data["version"])) if reply.is_ok else None

    async def _send(self, request: Request, check: Callable[[], None]) -> Reply:
        protection = request.protection = Protection(self._link, request, self._guards)

        def check_both() -> None:
            protection.check()
            check()

        request.check = check_both
        request.keyed()
        try:
            while True:
                try:
                    with request.settling():
                        return await self.transport.call(request)
                except AtomixError as error:
                    if not (recovery := protection.recover(error)):
                        raise
                await recovery
        finally:
            request.check = protection.check
