"""A single HTTP/1.1 connection on an asyncio transport."""

import asyncio
import os
import socket
import ssl
from contextlib import suppress
from typing import cast

from .endpoint import Address, Endpoint
from .rejection import classify_handshake_error
from .response import ResponseReader

_BUFFER = memoryview(bytearray(256 * 1024))
"""All connections can share one read buffer, because a single thread reads and the parser copies the data."""


class InvalidRequest(ConnectionError):
    """A request that the client didn't send, so its failure says nothing about the server."""


class Wire(asyncio.BufferedProtocol):
    """A connection that carries one request and response at a time. All failures raise an `OSError`."""

    def __init__(self) -> None:
        self.address: Address | None = None
        self._response = ResponseReader()
        self._is_idle = True
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()
        self._transport: asyncio.Transport | None = None
        self._arrival: asyncio.Future[None] | None = None
        self._error: OSError | None = None
        self._is_paused = False

    @property
    def is_open(self) -> bool:
        return self._transport is not None and self._error is None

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
        try:
            await self._loop.create_connection(
                lambda: self,
                sock=end,
                ssl=(tls or True) if endpoint.is_secure else None,
                server_hostname=endpoint.host if endpoint.is_secure else None,
            )
        except ssl.SSLError as error:
            raise classify_handshake_error(error) from None

    def send(self, method: str, target: str, headers: list[tuple[str, str]], content: bytes | None) -> None:
        if self._error:
            raise self._error
        assert self._transport
        lines = [f"{method} {target} HTTP/1.1", *map(": ".join, headers)]
        # A line break in a value would start another header. Don't quote the value, which may be a token.
        if not ((text := "".join(lines)).isascii() and text.isprintable()):
            raise InvalidRequest("the request isn't valid HTTP: a header has an invalid character")
        self._is_idle = False
        self._transport.write(b"".join(("\r\n".join(lines).encode(), b"\r\n\r\n", content or b"")))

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
        if not (response.is_complete and response.keeps_alive and self.is_open) or response.chunks:
            return False
        response.expect_next()
        self._is_idle = True
        self._resume()
        return True

    def expire(self) -> None:
        self._fail(TimeoutError("no response in time"))

    def close(self) -> None:
        # A forked child gets here when it finalizes its parent's coroutines. The socket isn't ours to close.
        if self._pid != os.getpid():
            return
        self._fail(ConnectionError("the connection is closed"))
        if transport := self._transport:
            self._transport = None
            # Shut the socket down, so that the server sees it close even if a forked child still has a copy.
            if end := transport.get_extra_info("socket"):
                with suppress(OSError):
                    end.shutdown(socket.SHUT_RDWR)
            transport.abort()

    def _take(self) -> bytes:
        content = b"".join(self._response.chunks)
        self._response.chunks.clear()
        return content

    async def _more(self) -> None:
        """Waits until more of the response has arrived."""
        if self._error:
            raise self._error
        self._arrival = self._loop.create_future()
        self._resume()
        try:
            await self._arrival
        finally:
            self._arrival = None

    def _resume(self) -> None:
        if self._is_paused and self._transport:
            self._is_paused = False
            self._transport.resume_reading()

    def _wake(self) -> None:
        if self._arrival and not self._arrival.done():
            self._arrival.set_result(None)

    def _fail(self, error: OSError) -> None:
        self._error = self._error or error
        self._wake()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._error:
            self.close()

    def get_buffer(self, sizehint: int) -> memoryview:
        return _BUFFER

    def buffer_updated(self, nbytes: int) -> None:
        if self._error or not self._transport:
            return
        if self._is_idle:
            self.close()
            return
        try:
            self._response.feed(_BUFFER[:nbytes])
        except ConnectionError as error:
            self._fail(error)
        if self._arrival:
            self._wake()
        elif not self._is_paused:
            # Nobody is waiting for more data, so apply backpressure until the reader catches up.
            self._is_paused = True
            self._transport.pause_reading()

    def eof_received(self) -> None:
        if not self._error:
            self._response.feed_eof()
        self._fail(ConnectionError("the server closed the connection"))

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        if exc is None:
            self.eof_received()
        elif isinstance(exc, ssl.SSLError) and not self.status:
            # In TLS 1.3, the client sends its first request before the server has checked its certificate.
            self._fail(classify_handshake_error(exc))
        else:
            self._fail(exc if isinstance(exc, OSError) else ConnectionError(repr(exc)))
