"""A client's per-process state. A forked child starts afresh, and never touches its parent's state."""

import asyncio
import atexit
import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from weakref import WeakSet, finalize

from .._errors import Closed, Unavailable
from .._telemetry import Labels, gauge
from .._time import now
from . import native
from .faults import transport_for
from .feed import Feed
from .grants import Grants
from .ids import IdBlocks
from .job import STALLED, Job
from .limiting import Limiters
from .loop import post, process_key, spawn
from .session import CLOSING_TIME
from .settings import Settings
from .updates import Updates


class Connection:
    """The HTTP connections, sessions and event streams that one client has in one process."""

    def __init__(self, settings: Settings) -> None:
        self.pid = os.getpid()
        self.transport = transport_for(settings, self)
        self.grants = Grants(self.transport)
        self.ids = IdBlocks(self.transport)
        self.limiters = Limiters(self.transport)
        self.updates = Updates()
        self._feeds: WeakSet[Feed] = WeakSet()
        self._closing: asyncio.Task[None] | None = None
        _connections.add(self)

    def open(self, feed: Feed) -> Job[None]:
        return Job(self._open(feed), self.transport.settings.timeout, lambda: Unavailable(STALLED))

    async def _open(self, feed: Feed) -> None:
        if self._closing:
            raise Closed("the client is closed")
        self._feeds.add(feed)
        await feed.open()

    def close(self) -> Job[None]:
        return Job(self._closed(), 2 * CLOSING_TIME, lambda: None)

    async def _closed(self) -> None:
        self._closing = self._closing or spawn(self._close())
        await asyncio.shield(self._closing)

    async def _close(self) -> None:
        for feed in self._feeds:
            feed.close()
        await self.grants.close()
        self.transport.close()
        self.limiters.end_waits()


@dataclass
class Isolation:
    """Lets the pytest plugin keep a test away from the cluster that the shell's `ATOMIX_URL` points to."""

    is_url_replaced: bool = False
    """Whether a fixture has replaced `ATOMIX_URL`, so that new clients can trust it."""
    check: Callable[[list[str]], None] | None = None
    """Called with the URLs of a client that read the shell's `ATOMIX_URL`, before each of its requests."""


isolation = Isolation()


class Link:
    """Finds the current process's `Connection`. A client and its handles share one link across threads."""

    def __init__(self, settings: Settings, *, is_url_implicit: bool) -> None:
        self.settings = settings
        self.is_bystander = False
        """Whether a test uses this client as if it were in another process, where our guards don't apply."""
        self.is_cluster: dict[str | None, bool] = {}
        """For each cluster ID that we have asked about, whether it belongs to this client's cluster."""
        self._has_shell_url = is_url_implicit and not isolation.is_url_replaced
        self._by_process: dict[tuple[int, int], Connection] = {}
        finalize(self, _hang_up, self._by_process).atexit = False

    @property
    def local(self) -> Connection:
        if self._has_shell_url and (check := isolation.check):
            check(self.settings.urls)
        return self._connection()

    def shares_address(self, other: "Link") -> bool:
        return not set(self.settings.urls).isdisjoint(other.settings.urls)

    def close(self) -> Job[None]:
        return self._connection().close()

    def _connection(self) -> Connection:
        own = process_key()
        return self._by_process.get(own) or self._by_process.setdefault(own, Connection(self.settings))


def _hang_up(by_process: dict[tuple[int, int], Connection]) -> None:
    """Closes the idle connections of a garbage-collected client, without releasing its grants.

    Otherwise, an application that creates a client for each call could run out of sockets.
    """
    if connection := by_process.get(process_key()):
        post(connection.transport.discard_idle)


_connections: WeakSet[Connection] = WeakSet()


def _open_connections() -> list[Connection]:
    while True:
        # Another thread may create a client during the iteration.
        with suppress(RuntimeError):
            return [it for it in _connections if it.pid == os.getpid() and not it.transport.is_closed]


def forget_rejections() -> None:
    """Tells all clients that their rate limiters were deleted. The pytest plugin calls this between tests."""
    for connection in _open_connections():
        connection.limiters.note_reset()


def _count_sessions() -> list[tuple[int, Labels]]:
    states = [session.is_suspended for it in _open_connections() for session in it.grants.open_sessions()]
    return [(states.count(False), {"state": "connected"}), (states.count(True), {"state": "suspended"})]


gauge("atomix_client_sessions", "The sessions of this process, by their state.", _count_sessions)


@atexit.register
def _close_all() -> None:
    """Closes all clients at exit, so that waiters don't have to wait for the sessions to expire."""
    closings = [(connection.close(), native.Lock()) for connection in _open_connections()]
    for job, finished in closings:
        finished.acquire()
        job.start(finished.release)
    for job, finished in closings:
        finished.acquire(timeout=max(0, job.deadline - now()))
