"""An HTTP/1.1 proxy for one server on the loopback interface. Subclasses decide what to do with a request."""

import asyncio
from contextlib import suppress
from typing import Any

import h11

_HEAD_BYTES = 256 * 1024
"""The maximum size of a request line and its headers. The server's own limit is lower."""


class Peer:
    """One HTTP connection, either from a client or to the server."""

    def __init__(self, role: Any, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.http = h11.Connection(role, _HEAD_BYTES)
        self.reader = reader
        self.writer = writer

    async def send(self, *events: Any) -> None:
        self.writer.write(b"".join(self.http.send(event) or b"" for event in events))
        await self.writer.drain()

    async def next(self) -> Any:
        while (event := self.http.next_event()) is h11.NEED_DATA:
            self.http.receive_data(await self.reader.read(65536))
        return event

    async def chunk(self) -> bytes:
        """Returns the next part of a body, or empty bytes at its end."""
        event = await self.next()
        return bytes(event.data) if type(event) is h11.Data else b""

    async def body(self) -> bytes:
        chunks = []
        while chunk := await self.chunk():
            chunks.append(chunk)
        return b"".join(chunks)

    async def hangup(self) -> None:
        """Returns when the other end closes the connection."""
        while data := await self.reader.read(65536):
            self.http.receive_data(data)

    def recycle(self) -> bool:
        """Prepares the connection for another request, and returns whether it can carry one."""
        is_open = not (self.reader.at_eof() or self.writer.is_closing())
        if is_reusable := is_open and self.http.our_state is self.http.their_state is h11.DONE:
            self.http.start_next_cycle()
        return is_reusable


class Upstream:
    """A connection to the server, which is opened again if the server closed it between two requests."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._peer: Peer | None = None

    async def ask(self, request: h11.Request, body: bytes) -> tuple[h11.Response, Peer]:
        """Sends a request. Returns the head of the response, and the connection that has its body."""
        if not (self._peer and self._peer.recycle()):
            self.close()
            self._peer = Peer(h11.CLIENT, *await asyncio.open_connection("127.0.0.1", self._port))
        await self._peer.send(request, h11.Data(body), h11.EndOfMessage())
        while type(response := await self._peer.next()) is h11.InformationalResponse:
            pass
        return response, self._peer

    def close(self) -> None:
        if self._peer:
            self._peer.writer.transport.abort()


class Exchange:
    """One request that a client is waiting on."""

    def __init__(self, client: Peer, upstream: Upstream, request: h11.Request, body: bytes) -> None:
        self.client = client
        self.method = request.method
        self.target = request.target
        self.headers = request.headers.raw_items()
        self.body = body
        self._upstream = upstream

    def header(self, name: bytes) -> bytes:
        """Returns the value of the request header whose lowercase name is `name`, or empty bytes."""
        return next((value for its_name, value in self.headers if its_name.lower() == name), b"")

    def request(self) -> h11.Request:
        return h11.Request(method=self.method, target=self.target, headers=self.headers)

    async def forward(self) -> tuple[h11.Response, Peer]:
        return await self._upstream.ask(self.request(), self.body)

    async def pass_back(self, response: h11.Response, server: Peer) -> None:
        await self.client.send(response)
        while chunk := await server.chunk():
            await self.client.send(h11.Data(chunk))
        await self.client.send(h11.EndOfMessage())


class Proxy:
    def __init__(self, server_port: int) -> None:
        self.server_port = server_port
        self.connections: dict[Peer, Exchange | None] = {}
        """The clients' connections, and the request that each one is waiting on."""

    async def handle(self, exchange: Exchange) -> None:
        """Responds to a request. Returning without a complete response closes the client's connection."""
        raise NotImplementedError

    async def listen(self) -> asyncio.Server:
        return await asyncio.start_server(self._serve, "127.0.0.1", 0, backlog=1024)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        client, upstream = Peer(h11.SERVER, reader, writer), Upstream(self.server_port)
        self.connections[client] = None
        try:
            with suppress(OSError, h11.ProtocolError):
                while type(request := await client.next()) is h11.Request:
                    if client.http.they_are_waiting_for_100_continue:
                        await client.send(h11.InformationalResponse(status_code=100, headers=[]))
                    await self._attend(Exchange(client, upstream, request, await client.body()))
                    if not client.recycle():
                        break
        finally:
            del self.connections[client]
            upstream.close()
            writer.close()

    async def _attend(self, exchange: Exchange) -> None:
        """Handles a request until its client hangs up, because that is how a client cancels a wait."""
        self.connections[exchange.client] = exchange
        tasks = [asyncio.create_task(it) for it in (self.handle(exchange), exchange.client.hangup())]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        self.connections[exchange.client] = None
        for task in tasks:
            task.cancel()
        for outcome in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome
