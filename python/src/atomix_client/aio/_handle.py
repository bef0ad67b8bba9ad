"""The base class and request helpers that all handles share."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

from .._core.link import Link
from .._core.protection import Protection, check_outside_transaction
from .._core.request import Reply, Request
from .._core.settings import full_path
from .._errors import Fenced, Lost
from .._measuring import TimedCall
from . import _bridge

T = TypeVar("T")


async def read(link: Link, request: Request) -> Reply:
    with TimedCall(request.route):
        return await _bridge.run(link.local.transport.call(request))


async def write(link: Link, request: Request, parse: Callable[[Reply], T]) -> T:
    """Sends a write with an idempotency key. `parse` is saved on the request for `Client.retry` to use."""
    check_outside_transaction(link, f"this write ({request.method} {request.route})")
    request.parse = parse
    request.protection = Protection(link, request)
    return parse(await send_write(link, request.keyed()))


async def send_write(link: Link, request: Request) -> Reply:
    """Sends or resends a request that `write` has prepared."""
    protection: Protection = request.protection
    try:
        return await read(link, request)
    except Fenced:
        if protection.fence is None:
            raise
        holding, grants = protection.fence.holding, protection.fence.link.local.grants
    with suppress(Lost):
        await _bridge.run(grants.verify(holding))
    if holding.is_ended or holding.loss():
        raise protection.lost(holding)
    # The lock is still held. A resource also rejects a fence once it has recorded too many different locks,
    # and that must not fail a write whose caller never asked for one.
    protection.remove_fence()
    return await read(link, request.keyed())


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
