"""Starts real servers and other processes for tests, on the loopback interface."""

import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
BINARY = os.environ.get("ATOMIX", str(ROOT / "target/debug/atomix"))
WAIT = 60
"""Seconds for something that must happen."""
SHORT = 4
"""A session timeout that a test can wait out, and that a loaded machine can still keep."""


def forget_environment() -> None:
    """Keeps the developer's own cluster and credentials out of the tests."""
    for name in list(os.environ):
        if name.startswith("ATOMIX_"):
            del os.environ[name]


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT
    while not condition():
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(0.05)


def reserve_address(stack: ExitStack) -> str:
    """Keeps a port from other programs. A server can listen there all the same, also after a restart."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{holder.getsockname()[1]}"


@contextmanager
def running(*line: str | Path, **options: Any) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(line, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    return str(process.stdout.readline()).strip()


def cli(line: str, folder: Path | None = None) -> str:
    return subprocess.check_output([BINARY, *line.split()], cwd=folder, text=True).strip()


class Dev:
    """`atomix dev`, with one server."""

    def __init__(self, stack: ExitStack) -> None:
        self.http = reserve_address(stack)
        self.url = f"http://{self.http}"
        line = [BINARY, "dev", "--servers=1", f"--http={self.http}"]
        process = stack.enter_context(running(*line, stdout=subprocess.PIPE))
        self.address = read_line(process).removeprefix("export ATOMIX_CLUSTER=")
        assert self.address, "atomix dev has not started"

    def revoke(self, path: str) -> None:
        cli(f"revoke {path} --no-wait --grace 1m --timeout 1m --cluster {self.address}")


class Cluster:
    """Servers in processes of their own."""

    def __init__(self, stack: ExitStack, folder: Path, size: int) -> None:
        self._stack = stack
        self._folder = folder
        self.members = [reserve_address(stack) for _ in range(size)]
        self.http = [reserve_address(stack) for _ in range(size)]
        self.servers: dict[int, subprocess.Popen[str]] = {}

    def start(self, number: int, flags: str = "") -> None:
        line = f"serve --data-dir data-{number} --listen {self.members[number]} --http {self.http[number]}"
        words = [*line.split(), "--bootstrap", ",".join(self.members), *flags.split()]
        with (self._folder / f"server-{number}.log").open("a") as log:
            self.servers[number] = self._stack.enter_context(
                running(BINARY, *words, cwd=self._folder, stderr=log)
            )

    def kill(self, number: int) -> None:
        self.servers[number].kill()
        self.servers[number].wait()
