"""Starts an adapter, and lets a scenario say what the client's code does next."""

import json
import os
import select
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from typing import Any

from tests.support.servers import ROOT, WAIT

ADAPTERS = {
    "rust": [os.environ.get("RUST_ADAPTER", "")],
    "blocking": [sys.executable, "-m", "tests.clients.adapters.python", "blocking"],
    "asyncio": [sys.executable, "-m", "tests.clients.adapters.python", "asyncio"],
    "typescript": ["node", os.environ.get("TYPESCRIPT_ADAPTER", "")],
    "shell": [sys.executable, "-S", "-m", "tests.clients.adapters.cli"],
}
"""The command that starts each client's adapter."""


class Scope:
    """A piece of the application's code, such as a handler, which runs the commands that it is sent."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(WAIT)
        self._connection = connection
        self._lines = connection.makefile()
        self.greeting = self._read()

    def start(self, op: str, **arguments: Any) -> "Scope":
        """Sends a command without waiting for its reply."""
        # The client may have canceled this scope, which `outcome` then reports.
        with suppress(ConnectionError):
            self._connection.sendall(json.dumps({"op": op, **arguments}).encode() + b"\n")
        return self

    def result(self) -> Any:
        """Returns the value in the next reply, which must be a success."""
        reply = self._read()
        assert "ok" in reply, reply
        return reply["ok"]

    def outcome(self) -> str:
        """Returns "ok" or the error's name from the next reply, or "stopped" if the scope has ended."""
        reply = self._read()
        print(self.greeting, reply)
        return str(reply.get("error", "ok"))

    def has_stopped(self) -> bool:
        """Returns whether the scope has already ended, without waiting."""
        is_readable = select.select([self._connection], [], [], 0)[0]
        return bool(is_readable) and self.outcome() == "stopped"

    def call(self, op: str, **arguments: Any) -> Any:
        return self.start(op, **arguments).result()

    def finish(self, result: str = "done", value: str | None = None) -> None:
        self.start("return", result=result, value=value)

    def close(self) -> None:
        self._lines.close()
        self._connection.close()

    def _read(self) -> Any:
        with suppress(ConnectionError):
            if line := self._lines.readline():
                return json.loads(line)
        return {"error": "stopped"}


class Driver:
    """One process of the client under test."""

    def __init__(self, stack: ExitStack, name: str, settings: dict[str, Any]) -> None:
        self._stack = stack
        self._listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._listener.settimeout(WAIT)
        runner = f"127.0.0.1:{self._listener.getsockname()[1]}"
        line = [*ADAPTERS[name], json.dumps({**settings, "runner": runner})]
        self._process = subprocess.Popen(
            line, stdin=subprocess.PIPE, bufsize=0, cwd=ROOT / "python", start_new_session=True
        )

    def caller(self) -> Scope:
        """Starts a new thread or task in the application, which runs under no guard."""
        assert self._process.stdin
        self._process.stdin.write(b"\n")
        return self.scope("caller")

    def start(self, op: str, **arguments: Any) -> Scope:
        return self.caller().start(op, **arguments)

    def call(self, op: str, **arguments: Any) -> Any:
        return self.caller().call(op, **arguments)

    def scope(self, kind: str, **expected: Any) -> Scope:
        """Waits for the next scope that the client opens, and checks its greeting."""
        scope = Scope(self._listener.accept()[0])
        self._stack.callback(scope.close)
        assert scope.greeting == {**scope.greeting, "scope": kind, **expected}
        return scope

    def signal(self, number: signal.Signals) -> None:
        os.killpg(self._process.pid, number)

    def kill(self) -> None:
        if self._process.returncode is None:
            self.signal(signal.SIGKILL)
            self._process.communicate()
