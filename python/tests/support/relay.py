"""A TCP proxy in front of a server, which tests use to inject network faults."""

import re
import socket
import threading
import time
from contextlib import suppress


class Relay:
    def __init__(self, server: str) -> None:
        self._port = int(server.rpartition(":")[2])
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets: list[socket.socket] = []
        self._is_cut = False
        self._frozen: list[socket.socket] = []
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self.answers_to_lose = 0
        self.delay = 0.0
        self.own_response: bytes | None = None
        """What the relay responds with instead of forwarding requests, like a proxy without a route."""
        self.own_prefix = b""
        """Limits `own_response` to the requests that start with these bytes."""
        self.is_old = False
        """Whether the server seems to run 0.1.6, because it doesn't recognize what was added since."""
        self.requests: list[bytes] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        self._is_cut = True
        self._shut(*self._sockets)

    def freeze_open_connections(self) -> None:
        """Drops all traffic on the existing connections. New connections work."""
        self._frozen = list(self._sockets)

    def heal(self) -> None:
        self._is_cut = False

    def repeat(self, request: bytes) -> bytes:
        """Delivers a copy of a request late, and returns the answer."""
        with socket.create_connection(("127.0.0.1", self._port)) as server:
            server.sendall(request)
            return server.recv(65536)

    def close(self) -> None:
        self.cut()
        self._shut(self._listener)
        for end in (self._listener, *self._sockets):
            end.close()

    def _shut(self, *ends: socket.socket) -> None:
        for end in ends:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                server = socket.create_connection(("127.0.0.1", self._port))
                self._sockets += (client, server)
                for way in ((client, server, False), (server, client, True)):
                    threading.Thread(target=self._copy, args=way, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket, is_answer: bool) -> None:
        with suppress(OSError):
            while (data := source.recv(65536)) and not self._is_cut:
                if source in self._frozen:
                    continue
                if not is_answer and (response := self.own_response) and data.startswith(self.own_prefix):
                    self.requests.append(data)
                    source.sendall(response)
                    break
                if is_answer and self.answers_to_lose:
                    self.answers_to_lose -= 1
                    break
                if not is_answer:
                    self.requests.append(data)
                    time.sleep(self.delay)
                    # A stream then resumes as at another server, which does not know its position.
                    data = data.replace(b"Last-Event-ID: ", b"Last-Event-ID: other")
                    if self.is_old:
                        data = re.sub(
                            rb"(keep_ttl=|for_ms=|abort/|run-now/|tagged=|batches=|Atomix-Accept:)",
                            rb"x\1",
                            data,
                        )
                target.sendall(data)
        self._shut(source, target)
