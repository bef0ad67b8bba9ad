"""A TCP proxy between the clients and the server. It knows no protocol, so it treats all clients alike.

A fault that affects one request finds it by a *marker*: a distinctive string in the value that it carries.
"""

import os
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from tests.support.servers import WAIT, until

OVERLAP = 64
"""How many bytes of the previous chunk to search again, in case a marker is split between two chunks."""
SILENCE = 2
"""Seconds after which we assume that the server has dropped a late request without a response."""


@dataclass
class Trap:
    marker: bytes
    is_armed: bool = True
    caught: list["Link"] = field(default_factory=list)
    is_over: threading.Event = field(default_factory=threading.Event)

    def wait(self) -> None:
        """Waits until a message with the marker has reached the proxy."""
        until(lambda: self.caught)

    def spare_later_messages(self) -> None:
        self.is_armed = False

    def catches(self, link: "Link", data: bytes) -> bool:
        if is_caught := self.is_armed and self.marker in data:
            self.caught.append(link)
        return is_caught


def chunks(source: socket.socket) -> Iterator[tuple[bytes, bytes]]:
    """Yields each chunk, both alone and with the end of the previous one."""
    recent = b""
    with suppress(OSError):
        while data := source.recv(65536):
            recent = recent[-OVERLAP:] + data
            yield data, recent


def hang_up(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


def comes_from(process: int, connection: socket.socket) -> bool:
    """Returns whether the other end of a loopback connection belongs to that process."""
    ends = [f":{port:04X}" for _, port in (connection.getpeername(), connection.getsockname())]
    rows = (line.split() for line in Path(f"/proc/{process}/net/tcp").read_text().splitlines())
    sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-5:], row[2][-5:]] == ends}
    for file in Path(f"/proc/{process}/fd").iterdir():
        with suppress(FileNotFoundError):
            if os.readlink(file) in sockets:
                return True
    return False


class Link:
    """One client connection, and the connection to the server that belongs to it."""

    def __init__(self, network: "Network", client: socket.socket, server: socket.socket) -> None:
        self._network = network
        self.client = client
        self._server = server
        self._is_muted = False
        self._has_responded = threading.Event()
        self.is_delivered = threading.Event()
        for end in (client, server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def run(self) -> None:
        responses = threading.Thread(target=self._pass_responses, daemon=True)
        responses.start()
        with suppress(OSError):
            self._pass_requests()
        self.is_delivered.set()
        hang_up(self._server)
        responses.join()

    def _pass_requests(self) -> None:
        for data, recent in chunks(self.client):
            self._check_for_loss(recent)
            if (delay := self._network.delay) and delay.catches(self, recent):
                delay.is_over.wait()
                self._has_responded.clear()
                self._server.sendall(data)
                # The client may be gone. Don't pass that on before the server has handled the request.
                self._has_responded.wait(SILENCE)
                self.is_delivered.set()
            else:
                self._server.sendall(data)

    def _pass_responses(self) -> None:
        for data, recent in chunks(self._server):
            self._has_responded.set()
            self._check_for_loss(recent)
            if not self._is_muted:
                with suppress(OSError):
                    self.client.sendall(data)
        hang_up(self.client)

    def _check_for_loss(self, data: bytes) -> None:
        if (loss := self._network.loss) and loss.catches(self, data):
            self._is_muted = True


class Network:
    def __init__(self) -> None:
        self.delay: Trap | None = None
        self.loss: Trap | None = None
        self.server_process = 0
        """The server's process ID. Its gateway also dials the advertised address, but must see no faults."""
        self._is_cut = False
        self._links: set[Link] = set()
        self._lock = threading.Lock()
        self._listeners: list[socket.socket] = []

    def route_to(self, server: str, *, is_advertised: bool = False) -> str:
        """Returns a new address that leads to `server`."""
        listener = socket.create_server(("127.0.0.1", 0))
        self._listeners.append(listener)
        port = int(server.rpartition(":")[2])
        serve = partial(self._serve, port, is_advertised)
        threading.Thread(target=self._accept, args=(listener, serve), daemon=True).start()
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def close(self) -> None:
        for listener in self._listeners:
            hang_up(listener)
            listener.close()

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Closes the clients' connections, and each new one until the block ends."""
        with self._lock:
            self._is_cut = True
            for link in self._links:
                hang_up(link.client)
        try:
            yield
        finally:
            self._is_cut = False

    @contextmanager
    def delaying(self, marker: str) -> Iterator[Trap]:
        """Holds back each request with `marker`, and delivers it when the block ends.

        The request is delivered even if its client has closed the connection by then.
        """
        trap = self.delay = Trap(marker.encode())
        try:
            yield trap
        finally:
            trap.spare_later_messages()
            trap.is_over.set()
        for link in trap.caught:
            assert link.is_delivered.wait(WAIT)

    @contextmanager
    def losing_responses(self, marker: str) -> Iterator[Trap]:
        """Drops the responses on each connection that carries `marker`, and closes it when the block ends."""
        trap = self.loss = Trap(marker.encode())
        try:
            yield trap
        finally:
            trap.spare_later_messages()
            for link in trap.caught:
                hang_up(link.client)

    def _accept(self, listener: socket.socket, serve: Callable[[socket.socket], None]) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()

    def _serve(self, port: int, is_advertised: bool, client: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection(("127.0.0.1", port)) as server:
            if is_advertised and comes_from(self.server_process, client):
                return Link(Network(), client, server).run()
            link = Link(self, client, server)
            with self._lock:
                if self._is_cut:
                    return
                self._links.add(link)
            link.run()
            with self._lock:
                self._links.remove(link)
