"""A proxy for the client's own tests, with the faults that `atomix_faults` doesn't offer.

Unlike with that fixture, the client doesn't know of this proxy, so its real retries and timeouts apply.
"""

import asyncio
import re
import socket
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from pytest_atomix._proxy import Exchange, Peer, Proxy

T = TypeVar("T")

_NEWER_FENCES = re.compile(rb"^POST /v1/(tasks/submit|topics)/.*Atomix-Fence|Atomix-Fence: \S+,", re.DOTALL)


class Relay(Proxy):
    def __init__(self, server: str) -> None:
        super().__init__(int(server.rpartition(":")[2]))
        self._is_cut = False
        self._frozen: set[Peer] = set()
        self.answers_to_lose = 0
        self.delay = 0.0
        self.own_response: bytes | None = None
        """What the relay responds with instead of forwarding requests, like a proxy without a route."""
        self.own_prefix = b""
        """Limits `own_response` to the requests that start with these bytes."""
        self.dropped_header = b""
        """The name of a request header that the relay doesn't forward."""
        self.held_prefix: bytes | None = None
        """Holds back the requests that start with these bytes, until it is reset."""
        self.held_response: bytes | None = None
        """Holds back the responses to the requests that start with these bytes, until it is reset."""
        self.is_holding_response = False
        self.is_single_fence = False
        """Whether to imitate a 0.2.0 gateway, which accepts one fence, and none on tasks or messages."""
        self.on_lost_answer: Callable[[], object] = lambda: None
        self.requests: list[bytes] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._listener = self._run(self.listen())
        self.url = f"http://127.0.0.1:{self._listener.sockets[0].getsockname()[1]}"

    def cut(self) -> None:
        self._is_cut = True
        self._run(self._disconnect())

    def freeze_open_connections(self) -> None:
        """Ignores all requests on the existing connections. New connections work."""
        self._frozen = set(self.connections)

    def heal(self) -> None:
        self._is_cut = False

    def repeat(self, request: bytes) -> bytes:
        """Delivers a copy of a request late, and returns the answer."""
        with socket.create_connection(("127.0.0.1", self.server_port)) as server:
            server.sendall(request)
            return server.recv(65536)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._listener.close)
        self.cut()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _disconnect(self) -> None:
        while len(asyncio.all_tasks()) > 1:
            for client in self.connections:
                client.writer.transport.abort()
            await asyncio.sleep(0)

    async def handle(self, exchange: Exchange) -> None:
        if self._is_cut:
            return
        if exchange.client in self._frozen:
            await asyncio.Future()
        line = b"%s %s HTTP/1.1" % (exchange.method, exchange.target)
        request = b"\r\n".join([line, *map(b": ".join, exchange.headers), b"", exchange.body])
        self.requests.append(request)
        if (own := self.own_response) and request.startswith(self.own_prefix):
            return exchange.client.writer.write(own)
        await asyncio.sleep(self.delay)
        while self.held_prefix and request.startswith(self.held_prefix):
            await asyncio.sleep(0.01)
        if self.is_single_fence and _NEWER_FENCES.search(request):
            exchange.headers = [
                (name, b"?" if name == b"Atomix-Fence" else it) for name, it in exchange.headers
            ]
        # A stream then resumes as at another server, which does not know its position.
        exchange.headers = [
            (name, b"other" if name == b"Last-Event-ID" else it) for name, it in exchange.headers
        ]
        exchange.headers = [(name, it) for name, it in exchange.headers if name != self.dropped_header]
        response, server = await exchange.forward()
        while self.held_response and request.startswith(self.held_response):
            self.is_holding_response = True
            await asyncio.sleep(0.01)
        if self.answers_to_lose:
            self.answers_to_lose -= 1
            self.on_lost_answer()
        else:
            await exchange.pass_back(response, server)
