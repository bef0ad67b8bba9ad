"""The base class and request helpers that all handles share."""

from collections.abc import Callable
from typing import Any, TypeVar

from .._core.link import Link
from .._core.request import Reply, Request
from .._core.settings import full_path
from . import _bridge

T = TypeVar("T")


async def read(link: Link, request: Request) -> Reply:
    return await _bridge.run(link.local.transport.call(request))


async def write(link: Link, request: Request, parse: Callable[[Reply], T]) -> T:
    """Sends a write with an idempotency key. `parse` is saved on the request for `Client.retry` to use."""
    request.parse = parse
    return parse(await read(link, request.keyed()))


def is_ok(reply: Reply) -> bool:
    return reply.is_ok


def nothing(_: object) -> None:
    return None


class Handle:
    """The base class of handles, each of which refers to one resource by its path.

    Creating a handle doesn't contact the cluster.
    """

    def __init__(self, link: Link, path: str) -> None:
        self._link = link
        self.path = full_path(path)
        """The path of the resource, such as `/jobs/nightly`."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}>"

    async def _get(self, route: str, **query: object) -> Any:
        return (await read(self._link, Request("GET", route + self.path, query))).data

    async def _find(self, route: str, **query: object) -> Any:
        reply = await read(self._link, Request("GET", route + self.path, query, accept=("not-found",)))
        return reply.data if reply.is_ok else None
