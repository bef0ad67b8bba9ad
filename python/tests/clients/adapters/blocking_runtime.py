"""Runs scopes as threads. `asyncio_runtime.py` has the same items for asyncio."""

import json
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TextIO


class Scope:
    def __init__(self, connection: socket.socket, lines: TextIO) -> None:
        self._connection = connection
        self._lines = lines

    def next(self) -> Any:
        return json.loads(self._lines.readline())

    def send(self, message: object) -> None:
        self._connection.sendall(json.dumps(message).encode() + b"\n")


@contextmanager
def open_scope(runner: str, **greeting: object) -> Iterator[Scope]:
    host, port = runner.split(":")
    with socket.create_connection((host, int(port))) as connection, connection.makefile() as lines:
        scope = Scope(connection, lines)
        scope.send(greeting)
        yield scope


def run_callers(caller: Callable[[], object]) -> None:
    for _ in sys.stdin:
        threading.Thread(target=caller, daemon=True).start()
