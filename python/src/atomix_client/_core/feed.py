"""Follows a stream of server-sent events, and reconnects whenever the connection breaks."""

import asyncio
import json
import math
import os
from collections import deque
from collections.abc import Mapping
from contextlib import closing
from typing import Any

from .._errors import Closed, Unavailable
from .._tagged import untag, untag_response
from .._time import now
from .cluster_pin import ClusterPin, OtherCluster
from .loop import happens, log, post, spawn
from .rejection import SERVER_CERTIFICATE, Rejections, check_proxy_rejection
from .request import Reply, Request
from .transport import ATTEMPT_TIME, Transport, backoff
from .wire import Wire

SILENCE = 20.0
"""Seconds without data after which a connection is considered dead. Servers send a heartbeat every 15 s."""
SUSPENSION = 3.0
"""Seconds to stay with a server that has lost the leader. Switching to another server causes a gap."""
BACKLOG = 1024
"""The number of unread items at which the feed stops reading from its connection.

The server then buffers the events, and reports a gap if it has to drop some.
"""

GAP: Any = object()
_VALUE_EVENTS = ("value", "message")
"""The events whose whole data is a stored value."""


class Feed:
    """Queues a stream's messages in `items`, with a `GAP` marker wherever some may be missing.

    The I/O thread appends to `items`, and the consumer pops from it in its own thread.
    """

    def __init__(self, transport: Transport, route: str, query: Mapping[str, object] | None = None) -> None:
        self.items: deque[Any] = deque()
        self.is_connected = False
        self._transport = transport
        self._route = route
        self._query = query
        self._pin = ClusterPin(len(transport.settings.urls))
        self._pid = os.getpid()
        self._error: Exception | None = None
        self._obstacle = "no response"
        self._last_id: str | None = None
        self._silent_at: float | None = None
        self._task: asyncio.Task[None] | None = None
        self._opened = asyncio.Event()
        self._filled = asyncio.Event()
        self._drained = asyncio.Event()

    @property
    def is_stale(self) -> bool:
        return not self.is_connected or self._pid != os.getpid() or self._is_silent()

    def check(self) -> None:
        """Raises an error if the feed failed, was closed or predates a fork. Safe to call from any thread."""
        if self._pid != os.getpid():
            raise Closed(f"{self._route} was opened before a fork: open it again in this process", "forked")
        if self._error:
            raise self._error.with_traceback(None)

    async def open(self) -> None:
        self.check()
        self._task = spawn(self._follow())
        if not await happens(self._opened, self._transport.overtime(0)):
            raise Unavailable(
                f"couldn't open the event stream {self._route} on any server in time ({self._obstacle})"
            )
        self.check()

    async def wait(self, timeout: float) -> bool:
        """Waits until an item is available or the feed ends, and returns `False` on timeout.

        This method doesn't remove the item, so canceling it can't lose one.
        """
        if self.items or self._error:
            return True
        self._filled.clear()
        self._drained.set()
        return await happens(self._filled, timeout)

    def close(self) -> None:
        """Closes the feed and discards its unread items. Safe to call from any thread."""
        if self._pid == os.getpid():
            self._error = Closed(f"{self._route} is closed")
            self.items.clear()
            post(self._end)

    def _end(self) -> None:
        self.is_connected = False
        self._opened.set()
        self._filled.set()
        if self._task:
            self._task.cancel()

    def _push(self, item: Any) -> None:
        self.items.append(item)
        self._filled.set()

    async def _begin(self, is_first: bool) -> None:
        """Called when the stream first starts and after each gap, where earlier events are unknown."""
        if not is_first:
            self._push(GAP)

    def _apply(self, name: str, data: Any) -> None:
        if name == "message":
            self._push(data)

    def _has_content(self) -> bool:
        """Returns whether `open` may return, now that the stream has started."""
        return True

    def _is_silent(self) -> bool:
        silent_at = self._silent_at
        return silent_at is not None and now() > silent_at

    async def _follow(self) -> None:
        url = self._transport.url
        pauses = backoff()
        attempt_time = ATTEMPT_TIME
        warn_at = now() + SILENCE
        rejections = self._transport.track_rejections(now())
        while True:
            headers = {"Last-Event-ID": self._last_id} if self._last_id else {}
            request = Request("GET", self._route, self._query, headers=headers)
            url, pause = self._transport.throttle.soonest(self._transport.settings.urls, url, request)
            await asyncio.sleep(pause)
            try:
                await self._connect(url, request, attempt_time)
            except Exception as error:
                self._obstacle = f"{url}: {str(error) or type(error).__name__}"
                self._error = self._error or self._final_error(url, request, error, rejections)
                if self._error:
                    self._end()
                    return
            # Only the same server can resume the stream without a gap. If the stream was working until the
            # connection broke, try that server once more before moving on.
            if not self.is_connected or self._is_silent():
                url = self._transport.avoid(url, request.address)
            if self.is_connected:
                pauses = backoff()
                attempt_time = ATTEMPT_TIME
                warn_at = now() + SILENCE
            elif self._is_silent():
                attempt_time = min(attempt_time * 1.5, SILENCE)
            if now() > warn_at:
                log.warning("still trying to reconnect the event stream %s (%s)", self._route, self._obstacle)
                warn_at = now() + SILENCE
            self.is_connected = False
            await asyncio.sleep(next(pauses))

    def _final_error(
        self, url: str, request: Request, error: Exception, rejections: Rejections
    ) -> Exception | None:
        """Returns the error that ends the feed after a failed attempt, or `None` if it should reconnect."""
        if isinstance(error, OtherCluster):
            return self._pin.note_other_cluster(url)
        rejected = rejections.add(url, request.address, error)
        # If the server's certificate isn't trusted, `open` raises `Unavailable` after its timeout.
        if rejected and rejected.reason is not SERVER_CERTIFICATE:
            final = self._transport.rejection_error(request, url, rejected)
            if not self._opened.is_set():
                return final
            if final:
                self._transport.warn_of_rejection(final)
        return None if isinstance(error, OSError | Unavailable) else error

    async def _connect(self, url: str, request: Request, attempt_time: float) -> None:
        self._silent_at = now() + attempt_time
        reading = spawn(self._read(url, request))
        try:
            while not reading.done():
                if self._is_silent():
                    raise TimeoutError("the server is unresponsive or has no leader")
                await asyncio.wait([reading], timeout=1)
            reading.result()
        except OSError as error:
            raise await self._transport.explain(request, error, math.inf) from None
        finally:
            reading.cancel()

    async def _read(self, url: str, request: Request) -> None:
        with closing(await self._transport.begin(url, request, math.inf)) as wire:
            await wire.read_head()
            if wire.status != 200:
                self._transport.throttle.note(url, request, wire.status, wire.headers)
                reply = Reply(wire.status, await wire.read_body())
                check_proxy_rejection(reply)
                raise request.refusal(reply)
            if b"text/event-stream" not in wire.headers.get(b"content-type", b""):
                raise ConnectionError("the response isn't an event stream")
            self._transport.has_reached_cluster = True
            self._pin.check(wire.cluster)
            self._pin.note_success()
            await self._parse(request, wire)
        raise ConnectionError("the event stream ended")

    async def _parse(self, request: Request, wire: Wire) -> None:
        rest = b""
        while chunk := await wire.read_chunk():
            # Pause the idle timeout, so that our own processing time doesn't count against the server.
            self._silent_at = None
            *events, rest = (rest + chunk).split(b"\n\n")
            for event in events:
                fields = dict(line.partition(": ")[::2] for line in event.decode().split("\n"))
                if fields.get("event") == "end":
                    raise request.refusal(
                        Reply(json.loads(fields["data"])["status"], fields["data"].encode())
                    )
                if "event" in fields:
                    # Not earlier, because a proxy may answer with an empty stream while the servers are down.
                    wire.check_tagged()
                    data = json.loads(fields["data"])
                    if b'"$' in event:
                        data = untag(data) if fields["event"] in _VALUE_EVENTS else untag_response(data)
                    await self._handle(fields["event"], data)
                    self._last_id = fields.get("id", self._last_id)
            if len(self.items) >= BACKLOG:
                self._drained.clear()
                await self._drained.wait()
            self._silent_at = now() + (SILENCE if self.is_connected else SUSPENSION)

    async def _handle(self, name: str, data: Any) -> None:
        if name == "gap" or self._last_id is None:
            self.is_connected = False
            await self._begin(self._last_id is None)
        if name in ("ready", "gap", "connected", "suspended"):
            self.is_connected = name != "suspended"
            if self._has_content():
                self._opened.set()
        else:
            self._apply(name, data)


class StateFeed(Feed):
    """A feed whose events each contain the resource's whole state.

    After a gap, the server sends the current state again. The feed delivers that state only if it changed.
    """

    _state: Any = GAP
    _is_repeat = False

    async def _begin(self, is_first: bool) -> None:
        self._is_repeat = not is_first

    def _apply(self, name: str, data: Any) -> None:
        if not (self._is_repeat and data == self._state):
            self._push(data)
        self._state = data
        self._is_repeat = False
