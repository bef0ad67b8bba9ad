"""A single HTTP/1.1 connection on a non-blocking socket."""

import asyncio
import math
import os
import socket
import ssl
import sys
from contextlib import suppress

from .._time import now
from . import direct, native
from .endpoint import Address, Endpoint
from .loop import is_io_thread
from .rejection import classify_handshake_error
from .response import ResponseReader
from .tls import Tls

_READ_BYTES = 64 * 1024


class InvalidRequest(ConnectionError):
    """A request that the client didn't send, so its failure says nothing about the server."""


class Wire:
    """A connection that carries one request and response at a time. All failures raise an `OSError`.

    The I/O thread connects it. After that, any thread may use it, but only one at a time.
    """

    def __init__(self) -> None:
        self.address: Address | None = None
        self.deadline = math.inf
        """When reading stops waiting for more of the response."""
        self._response = ResponseReader()
        self._pid = os.getpid()
        self._socket: socket.socket | None = None
        self._tls: Tls | None = None
        self._unsent = memoryview(b"")
        self._watcher: asyncio.AbstractEventLoop | None = None
        self._error: OSError | None = None

    @property
    def is_open(self) -> bool:
        return self._socket is not None and self._error is None

    @property
    def status(self) -> int:
        return self._response.status

    @property
    def headers(self) -> dict[bytes, bytes]:
        return self._response.headers

    @property
    def cluster(self) -> bytes | None:
        return self.headers.get(b"atomix-cluster")

    def check_tagged(self) -> None:
        """Fails if the response is in plain JSON, which turns bytes into lists and infinity into `null`."""
        if self.headers.get(b"atomix-form") != b"tagged":
            raise ConnectionError(
                "the response isn't in tagged JSON: the server must run Atomix 0.2.0 or later, and a proxy "
                "must forward the `Atomix-Accept` and `Atomix-Form` headers"
            )

    async def connect(self, end: socket.socket, endpoint: Endpoint, tls: ssl.SSLContext | None) -> None:
        """Takes over a connected socket, and performs the TLS handshake if the URL requires one."""
        self._socket = native.Socket(fileno=end.detach())
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        if endpoint.is_secure:
            self._tls = Tls(tls, endpoint.host)
            self._decrypt(self._tls, b"")
            while not self._tls.is_established:
                await self._more()

    def send(self, lines: list[str], content: bytes | None) -> None:
        """Starts to send a request. Reading the response sends whatever the socket doesn't accept now."""
        if self._error:
            raise self._error
        # A line break in a value would start another header. Don't quote the value, which may be a token.
        if not ((text := "".join(lines)).isascii() and text.isprintable()):
            raise InvalidRequest("the request isn't valid HTTP: a header has an invalid character")
        data = b"".join(("\r\n".join(lines).encode(), b"\r\n\r\n", content or b""))
        self._write(self._tls.encrypt(data) if self._tls else data)

    async def read_head(self) -> None:
        while not self._response.has_head:
            await self._more()

    async def read_chunk(self) -> bytes:
        """Returns the next chunk of the response body, or empty bytes at the end of the body."""
        while not (self._response.chunks or self._response.is_complete):
            await self._more()
        return self._take()

    async def read_body(self) -> bytes:
        while not self._response.is_complete:
            await self._more()
        return self._take()

    def recycle(self) -> bool:
        """Prepares the connection for another request, and returns whether it can be reused.

        Reuse requires that exactly one complete response was read, so a request never gets another's
        response.
        """
        response = self._response
        is_clean = response.is_complete and not (response.chunks or self._unsent)
        if not (is_clean and response.keeps_alive and self.is_open):
            return False
        response.expect_next()
        return True

    def is_quiet(self) -> bool:
        """Returns whether the server has neither closed this idle connection nor sent anything on it."""
        return self._socket is not None and not native.is_readable(self._socket.fileno())

    def close(self) -> None:
        # A forked child gets here when it finalizes its parent's coroutines. The socket isn't ours to close.
        if self._pid != os.getpid():
            return
        self._error = self._error or ConnectionError("the connection is closed")
        self._unwatch()
        if end := self._socket:
            self._socket = None
            # Shut the socket down, so that the server sees it close even if a forked child still has a copy.
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()

    def _take(self) -> bytes:
        content = b"".join(self._response.chunks)
        self._response.chunks.clear()
        return content

    def _write(self, data: bytes = b"") -> None:
        assert self._socket
        if data:
            self._unsent = memoryview(bytes(self._unsent) + data)
        try:
            if self._unsent:
                self._unsent = self._unsent[self._socket.send(self._unsent) :]
        except BlockingIOError:
            pass
        except ConnectionError:
            # The server may have said why it closed the connection, so leave the failure to the next read.
            self._unsent = memoryview(b"")

    async def _more(self) -> None:
        """Waits for the socket, and handles what has arrived. A failure is raised by the following call."""
        if self._error:
            raise self._error
        assert self._socket
        # While another exception is being handled, the parser would lose one from a signal handler.
        if is_io_thread() or self._unsent or sys.exc_info()[1]:
            await direct.move()
            await self._watch(self._socket.fileno())
            if self._error:
                raise self._error
            self._write()
        else:
            await direct.arrival(self._socket.fileno(), self.deadline - now())
        try:
            data = self._socket.recv(_READ_BYTES)
            if self._tls and data:
                self._decrypt(self._tls, data)
            else:
                self._parse(data)
        except BlockingIOError:
            if now() >= self.deadline:
                await direct.move()
                self._error = TimeoutError("no response in time")
        except ConnectionError as error:
            self._error = error

    async def _watch(self, end: int) -> None:
        """Waits on the I/O thread until the socket is ready, or until the deadline."""
        loop = self._watcher = asyncio.get_running_loop()
        ready = loop.create_future()

        def wake() -> None:
            if not ready.done():
                ready.set_result(None)

        loop.add_reader(end, wake)
        if self._unsent:
            loop.add_writer(end, wake)
        timer = loop.call_at(self.deadline, wake) if self.deadline < math.inf else None
        try:
            await ready
        finally:
            if timer:
                timer.cancel()
            self._unwatch()

    def _unwatch(self) -> None:
        loop, self._watcher = self._watcher, None
        if loop and self._socket:
            if self._unsent:
                loop.remove_writer(self._socket.fileno())
            loop.remove_reader(self._socket.fileno())

    def _decrypt(self, tls: Tls, data: bytes) -> None:
        tls.receive(data)
        try:
            while (text := tls.read()) is not None:
                self._parse(text)
        except ssl.SSLError as error:
            # In TLS 1.3, the client sends its first request before the server has checked its certificate.
            self._error = error if self.status else classify_handshake_error(error)
        self._write(tls.encrypt())

    def _parse(self, data: bytes) -> None:
        if not data:
            self._response.feed_eof()
            raise ConnectionError("the server closed the connection")
        self._response.feed(data)
