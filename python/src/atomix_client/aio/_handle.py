"""The base class and request helpers that all handles share."""

from collections.abc import Callable
from typing import Any, TypeVar

from .._core.guarding import GrantScope, guards_of, identify_cluster
from .._core.link import Link
from .._core.protection import Protection, check_outside_transaction
from .._core.request import Reply, Request
from .._core.settings import full_path
from .._errors import AtomixError
from .._measuring import TimedCall
from . import _bridge

T = TypeVar("T")


async def read(link: Link, request: Request) -> Reply:
    with TimedCall(request.route):
        return await _bridge.run(link.local.transport.call(request))


async def write(link: Link, request: Request, parse: Callable[[Reply], T]) -> T:
    return parse(await send_write(link, await prepare_write(link, request, parse)))


async def find_guards(link: Link) -> list[GrantScope]:
    """Returns the guards that fence the caller's use of `link`, innermost first."""
    guards = guards_of(link)
    if inquiry := identify_cluster(link, guards):
        await _bridge.run(inquiry)
        return guards_of(link)
    return guards


async def prepare_write(link: Link, request: Request, parse: Callable[[Reply], object]) -> Request:
    """Adds an idempotency key and the caller's protection. `parse` is saved for `Client.retry` to use."""
    check_outside_transaction(link, f"this write ({request.method} {request.route})")
    request.parse = parse
    request.protection = Protection(link, request, await find_guards(link))
    return request.keyed()


async def send_write(link: Link, request: Request) -> Reply:
    """Sends or resends a request that `prepare_write` has prepared."""
    protection: Protection = request.protection
    while True:
        try:
            with request.settling():
                return await read(link, request)
        except AtomixError as error:
            if not (recovery := protection.recover(error)):
                raise
        await _bridge.run(recovery)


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
