"""The process that injects faults between the tests' clients and the server.

It is a separate process so that nothing that a test does, such as freezing time, patching sockets, forking or
blocking an event loop, can stall it.

Besides the proxy, it has a control port that carries lines of JSON. The fixture sends commands there. Each
process that has a Python client also connects, receives the current faults after each change, and confirms
that they are visible (see `atomix_client._core.faults`). A command returns after those confirmations.
"""

import asyncio
import json
import os
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any
from urllib.parse import quote

import h11

from ._proxy import Exchange, Peer, Proxy, Upstream

CONFIRMATION_TIME = 5.0
"""Maximum seconds to wait for a client's process, which the test may have paused."""

_OUTAGE = (503, "unavailable", "not-done", "the test injected an outage")
_LOST_RESPONSE = (504, "outcome-unknown", "unknown", "the test dropped the response")


class _Follower:
    """The control connection of a process that has clients."""

    def __init__(self, writer: asyncio.StreamWriter) -> None:
        self.writer = writer
        self.unconfirmed = 0
        self.is_current = asyncio.Event()
        self.is_current.set()

    def tell(self, state: bytes) -> None:
        self.unconfirmed += 1
        self.is_current.clear()
        self.writer.write(state)

    async def read_confirmations(self, reader: asyncio.StreamReader) -> None:
        try:
            while await reader.readline():
                self.unconfirmed -= 1
                if not self.unconfirmed:
                    self.is_current.set()
        finally:
            self.is_current.set()


class Injector(Proxy):
    def __init__(self, server_port: int) -> None:
        super().__init__(server_port)
        self.prefix = b""
        """The path in the proxy's URL, which tells a Python client where the control port is."""
        self._is_outage = False
        self._responses_to_lose = 0
        self._lost_keys: set[bytes] = set()
        self._generation = 0
        """How often the streams were broken. An event ID from an earlier generation can't be resumed."""
        self._sessions: dict[bytes, bytes] = {}
        """The `Authorization` header of each session that may still be open."""
        self._expiring: dict[bytes, bytes] = {}
        self._commanding = asyncio.Lock()
        self._followers: set[_Follower] = set()

    async def handle(self, exchange: Exchange) -> None:
        exchange.target = exchange.target.removeprefix(self.prefix) or b"/"
        session = exchange.header(b"atomix-session")
        if session in self._expiring:
            # Hold the request until the server has ended the session too.
            async with self._commanding:
                pass
        if self._is_outage:
            return await _reject(exchange, *_OUTAGE)
        if session:
            self._sessions[session] = exchange.header(b"authorization")
        mark = b"g%d." % self._generation
        exchange.headers = [
            (name, value.removeprefix(mark) if name.lower() == b"last-event-id" else value)
            for name, value in exchange.headers
        ]
        response, server = await exchange.forward()
        is_ok = 200 <= response.status_code < 300
        if is_ok and (exchange.method, exchange.target) == (b"DELETE", b"/v1/sessions/current"):
            self._sessions.pop(session, None)
        key = exchange.header(b"idempotency-key")
        if self._responses_to_lose and is_ok and key and not session and key not in self._lost_keys:
            self._responses_to_lose -= 1
            self._lost_keys.add(key)
            await _reject(exchange, *_LOST_RESPONSE)
        elif dict(response.headers).get(b"content-type", b"").startswith(b"text/event-stream"):
            await _pass_events(exchange, response, server, mark)
        else:
            await exchange.pass_back(response, server)

    async def control(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, ValueError):
            command, argument = json.loads(await reader.readline())
            if command == "follow":
                return await self._follow(reader, _Follower(writer))
            try:
                async with self._commanding:
                    await self._run(command, argument)
                error = None
            except (OSError, h11.ProtocolError) as cause:
                error = str(cause) or repr(cause)
            writer.write(json.dumps(error).encode() + b"\n")

    async def _follow(self, reader: asyncio.StreamReader, follower: _Follower) -> None:
        follower.writer.write(self._state())
        self._followers.add(follower)
        try:
            await follower.read_confirmations(reader)
        finally:
            self._followers.remove(follower)

    async def _run(self, command: str, argument: Any) -> None:
        if command == "lose_responses":
            self._responses_to_lose = argument
        elif command == "outage":
            if self._is_outage != argument:
                self._is_outage = argument
                self._cut(lambda _: self._is_outage)
                await self._announce()
        elif command == "break_streams":
            self._generation += 1
            self._cut(lambda exchange: exchange.target.split(b"/")[3:4] == [b"events"])
            await self._announce()
        elif command == "expire_sessions":
            await self._expire_sessions()

    def _cut(self, is_affected: Callable[[Exchange], bool]) -> None:
        for client, exchange in self.connections.items():
            if exchange and is_affected(exchange):
                client.writer.transport.abort()

    def _state(self) -> bytes:
        expired = [session.decode("latin-1") for session in self._expiring]
        state = {"is_outage": self._is_outage, "mark": f"g{self._generation}.", "expired": expired}
        return json.dumps(state).encode() + b"\n"

    async def _announce(self) -> None:
        # Don't wait again for a process that hasn't confirmed the previous change.
        responsive = [follower for follower in self._followers if not follower.unconfirmed]
        for follower in self._followers:
            follower.tell(self._state())
        if waits := [asyncio.create_task(follower.is_current.wait()) for follower in responsive]:
            await asyncio.wait(waits, timeout=CONFIRMATION_TIME)

    async def _expire_sessions(self) -> None:
        self._expiring, self._sessions = self._sessions, {}
        try:
            # Stop the sessions' waits, so that they don't receive what their other grants give up.
            self._cut(lambda exchange: exchange.header(b"atomix-session") in self._expiring)
            # Tell the clients first, because a guard always becomes invalid before its lock passes on.
            await self._announce()
            with closing(Upstream(self.server_port)) as upstream:
                for session, authorization in self._expiring.items():
                    await _end_session(upstream, session, authorization)
        finally:
            self._expiring = {}


async def _end_session(upstream: Upstream, session: bytes, authorization: bytes) -> None:
    """Has the effect of an expiry, without the wait for the session's timeout."""

    async def call(method: str, route: str, body: bytes = b"") -> Any:
        headers = [(b"Host", b"127.0.0.1"), (b"Atomix-Session", session)]
        headers += [(b"Content-Type", b"application/json"), (b"Content-Length", b"%d" % len(body))]
        headers += [(b"Authorization", authorization)] if authorization else []
        request = h11.Request(method=method, target=f"/v1/{route}", headers=headers)
        response, server = await upstream.ask(request, body)
        content = await server.body()
        # The session may have ended already, and a task may have finished in the meantime.
        if response.status_code >= 300 and response.status_code not in (409, 410):
            raise ConnectionError(f"{method} {route}: {content.decode(errors='replace')}")
        return json.loads(content or b"{}")

    # An expiry counts as a failed attempt, whereas closing a session would return its tasks for free.
    for grant in (await call("PUT", "sessions/current")).get("grants", []):
        if grant["kind"] == "task":
            route = f"tasks/fail{quote(grant['path'])}?grant={grant['grant']}"
            await call("POST", route, b"""{"error": "the worker's session ended"}""")
    await call("DELETE", "sessions/current")


async def _reject(exchange: Exchange, status: int, code: str, effect: str, detail: str) -> None:
    """Responds as a server does when it can't reach the cluster."""
    problem = {"status": status, "code": code, "effect": effect, "detail": detail, "is_injected": True}
    body = json.dumps(problem).encode()
    headers = [("Content-Type", "application/problem+json"), ("Content-Length", str(len(body)))]
    response = h11.Response(status_code=status, headers=headers)
    await exchange.client.send(response, h11.Data(body), h11.EndOfMessage())


async def _pass_events(exchange: Exchange, response: h11.Response, server: Peer, mark: bytes) -> None:
    """Passes an event stream back, and puts `mark` before the ID of each event."""
    await exchange.client.send(response)
    rest = b""
    while chunk := await server.chunk():
        events, separator, rest = (rest + chunk).rpartition(b"\n\n")
        if separator:
            await exchange.client.send(h11.Data(events.replace(b"\nid: ", b"\nid: " + mark) + separator))
    await exchange.client.send(h11.EndOfMessage())


async def serve(server_port: int) -> None:
    injector = Injector(server_port)
    proxy = await injector.listen()
    control = await asyncio.start_server(injector.control, "127.0.0.1", 0)
    injector.prefix = b"/pytest-atomix/%d" % control.sockets[0].getsockname()[1]
    print(f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}{injector.prefix.decode()}", flush=True)
    # Exit on any input or at the end of input, so that this process doesn't outlive pytest.
    await asyncio.to_thread(os.read, 0, 1)
    os._exit(0)
