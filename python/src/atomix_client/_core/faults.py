"""The client's part of the `atomix_faults` pytest fixture. It is inactive unless the URL is the fixture's.

The fixture's proxy injects the faults. An ordinary client would notice them only at its next renewal or after
its timeout, so this module skips those waits, and tells the proxy when a fault has become visible. It is here
rather than in the plugin because the application under test may run in a process without pytest.
"""

import asyncio
import json
import os
import re
import socket
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from .._errors import Unavailable
from .._time import now
from . import direct, native
from .endpoint import Endpoint
from .feed import BACKLOG, Feed
from .loop import post, spawn
from .request import Poll, Reply, Request
from .settings import Identity, Settings
from .transport import Transport
from .wire import Wire

if TYPE_CHECKING:
    from .link import Connection

OUTAGE_TIMEOUT = 0.3
"""Seconds for which a request for a grant or a stream keeps trying in an injected outage."""
FAILURE_PAUSE = 0.02
"""Seconds that an injected failure takes, so that a loop that repeats the call doesn't spin."""
SETTLING_TIME = 4.0
"""Maximum seconds to wait for the streams and sessions to catch up with a change."""

_PROXY_URL = re.compile(r"http://(?:127\.0\.0\.1|localhost):\d+/pytest-atomix/(\d+)")


class _Follower:
    """Receives the current faults from a proxy's control port, and applies them to this process's clients."""

    def __init__(self, port: int) -> None:
        self.connections: WeakSet[Connection] = WeakSet()
        self.is_connected = True
        # Connect before the client's first call, which must already know whether there is an outage.
        with native.Socket() as end, end.makefile("rb", 0) as lines:
            end.settimeout(SETTLING_TIME)
            end.connect(("127.0.0.1", port))
            end.sendall(b'["follow", null]\n')
            self.state: dict[str, Any] = json.loads(lines.readline())
            kept = native.Socket(fileno=end.detach())
        post(lambda: spawn(self._follow(kept)))

    async def _follow(self, end: socket.socket) -> None:
        reader, writer = await asyncio.open_connection(sock=end, limit=2**24)
        with closing(writer), suppress(OSError):
            while line := await reader.readline():
                self.state = json.loads(line)
                await self._apply()
                writer.write(b"\n")
        self.is_connected = False

    async def _apply(self) -> None:
        connections = list(self.connections)
        sessions = [it for connection in connections for it in connection.grants._sessions if not it.is_ended]
        releases = []
        for session in sessions:
            if session._id in self.state["expired"]:
                session._end("its session expired")
            elif not self.state["is_outage"]:
                # Wait for the releases and task results that an outage has held up.
                releases += [it.returning for it in session.held() if it.returning]
        feeds = [feed for connection in connections for feed in connection._feeds]
        deadline = now() + SETTLING_TIME
        # Always yield once, because a lost grant notifies its block in a callback.
        await asyncio.sleep(0)
        while now() < deadline:
            if all(map(self._is_settled, feeds)) and all(release.done() for release in releases):
                break
            await asyncio.sleep(0.005)

    def _is_settled(self, feed: Feed) -> bool:
        is_reading = feed._last_id is not None and not feed._error and len(feed.items) < BACKLOG
        if not is_reading:
            return True
        if self.state["is_outage"]:
            return feed.is_stale
        return not feed.is_stale and str(feed._last_id).startswith(self.state["mark"])


class _HastyTransport(Transport):
    """A transport for which an injected fault seems to outlast the client's timeout."""

    def __init__(self, settings: Settings, follower: _Follower, connection: "Connection") -> None:
        super().__init__(settings)
        self._follower = follower
        self._connection = connection

    def overtime(self, wait: float) -> float:
        usual = super().overtime(wait)
        return min(usual, OUTAGE_TIMEOUT) if self._follower.state["is_outage"] else usual

    async def _connect(self, wire: Wire, endpoint: Endpoint, request: Request, identity: Identity) -> None:
        # Register here, on the I/O thread, because the follower must not see a half-built connection.
        self._follower.connections.add(self._connection)
        await super()._connect(wire, endpoint, request, identity)

    async def _attempt(self, url: str, request: Request, deadline: float) -> Reply:
        reply = await super()._attempt(url, request, deadline)
        # The caller's own timeout limits a wait, including the request that opens a session for it.
        is_wait = (
            isinstance(request, Poll) or request.wait or request.is_hurried or request.route == "sessions"
        )
        if reply.problem.get("is_injected") and not is_wait:
            await direct.move()
            await asyncio.sleep(FAILURE_PAUSE)
            raise request.failure(Unavailable, reply.detail, reply.code)
        return reply


_followers: dict[tuple[int, int], _Follower] = {}
"""The followers, keyed by process ID and control port."""


def transport_for(settings: Settings, connection: "Connection") -> Transport:
    """Returns a new connection's transport, and connects to the fixture if the URL belongs to it."""
    if match := _PROXY_URL.fullmatch(settings.urls[0]):
        key = (os.getpid(), int(match[1]))
        # If the proxy is gone, the client's calls report that.
        with suppress(OSError, ValueError):
            follower = _followers.get(key)
            if not (follower and follower.is_connected):
                follower = _followers[key] = _Follower(key[1])
            return _HastyTransport(settings, follower, connection)
    return Transport(settings)
