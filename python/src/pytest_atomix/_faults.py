"""The object that the `atomix_faults` fixture provides."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from atomix_client import AsyncClient, Client

_COMMAND_TIME = 60

# The proxy finds its packages where pytest did. Those folders come last, so that a module in the user's
# project can't replace one from the standard library.
_SCRIPT = """
import asyncio, sys
sys.path += sys.argv[2:]
from pytest_atomix._injector import serve
asyncio.run(serve(int(sys.argv[1])))
"""


class InjectorProcess:
    """Runs the proxy that the tests in one pytest process share."""

    def __init__(self, server_url: str) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-c", _SCRIPT, server_url.rpartition(":")[2], *map(os.path.abspath, sys.path)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=os.path.dirname(__file__),
            # Shield the proxy from Ctrl-C, because the clients still need it while they close.
            start_new_session=True,
        )
        assert self._process.stdout
        self.url = self._process.stdout.readline().decode().strip()
        if not self.url:
            self.close()
            pytest.fail("the proxy for `atomix_faults` failed to start: see its stderr", pytrace=False)

    def run(self, command: str, argument: object = None) -> None:
        address = ("127.0.0.1", int(self.url.rpartition("/")[2]))
        with socket.create_connection(address, _COMMAND_TIME) as control, control.makefile("rb") as lines:
            control.sendall(json.dumps([command, argument]).encode() + b"\n")
            if error := json.loads(lines.readline() or '"the proxy stopped"'):
                pytest.fail(f"`atomix_faults.{command}` failed: {error}")

    def close(self) -> None:
        # Write to the pipe instead of only closing it, because a forked child may be keeping it open.
        self._process.communicate(b"\n")


class Faults:
    """Injects faults between the application and the test server. Get one from the `atomix_faults` fixture.

    A fault affects every client that uses the test's `ATOMIX_URL`, including the `atomix` and `async_atomix`
    fixtures and the clients in subprocesses. Each method returns once those clients have noticed the fault,
    so your test doesn't have to sleep. It waits at most five seconds for a process that is paused.

    The methods block, even in an asyncio test. You can call them from any thread, or from a mock that your
    application calls at the moment when the fault should happen.
    """

    def __init__(self, injector: InjectorProcess, server_url: str) -> None:
        from atomix_client import AsyncClient, Client

        self.other: Client = Client(server_url)
        """A client that no fault affects, with which you can take over a lock or check what was stored.

        It stands for another process, so the `with` blocks of the affected clients don't restrict its writes.
        """
        self.other._link.is_bystander = True
        self.async_other: AsyncClient = AsyncClient(server_url)
        """The asyncio version of `other`."""
        self.async_other._link = self.other._link
        self.other_url: str = server_url
        """A URL of the same server that no fault affects, for example for a second worker process."""
        self._injector = injector
        self._outages: set[object] = set()
        self._is_over = False

    def expire_sessions(self) -> None:
        """Ends the sessions of the affected clients, as if their processes had been paused for too long.

        The server releases their locks, permits, leaderships and memberships, so another client can acquire
        them immediately. Their guards raise `Lost`, and a guard's `async with` block is canceled at its next
        `await`. A task in progress counts as a failed attempt, and is retried after the queue's backoff.
        Unlike after a real expiry, the queue doesn't suspect the task of crashing its worker.

        The clients open new sessions when they need them, so workers and waiting calls continue.
        """
        self._run("expire_sessions")

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Makes the server unreachable for the duration of a `with` block.

        Calls raise `Unavailable` without waiting for the client's `timeout`, and a write that was already in
        flight raises `Unknown`. Watches and views are stale. A call that waits, for example for a lock, keeps
        waiting until its own timeout.

        When the block has ended, calls work again, watches and views have reconnected, and delayed releases
        have reached the server. The events that a watch or view missed may still be on their way.

        Sessions survive unless the block lasts as long as their timeout. In production with the default
        settings, an outage that is long enough to fail a call also costs the client its locks. To test that,
        call `expire_sessions` and `break_streams` in the block.
        """
        outage = object()
        self._outages.add(outage)
        try:
            self._run("outage", True)
            yield
        finally:
            self._outages.discard(outage)
            if not (self._outages or self._is_over):
                self._run("outage", False)

    def lose_responses(self, count: int = 1) -> None:
        """Makes the next `count` successful writes raise `Unknown`, even though they take effect.

        `Client.retry` then returns the write's result, whereas repeating the call applies the write twice.

        Reads aren't affected. Neither are the requests that acquire or release a grant or report a task's
        result, because the client repeats those until it gets a response.

        Args:
            count: The number of responses to lose. It replaces any earlier number, so 0 ends the fault.
        """
        if isinstance(count, bool) or not isinstance(count, int) or count < 0:
            raise ValueError(f"`count` is {count!r}, but must be an integer of at least 0")
        self._run("lose_responses", count)

    def break_streams(self) -> None:
        """Makes the open watches, views and subscriptions reconnect with a gap, as they do in a failover.

        A topic subscription raises `Lagged` or calls its `on_gap`. Other watches and views read their
        resource again. To make them miss events, call this method in the block of an `outage`, and write
        with `other` in that block.
        """
        self._run("break_streams")

    def _run(self, command: str, argument: object = None) -> None:
        if self._is_over:
            raise RuntimeError("the test that this `atomix_faults` belongs to has finished")
        self._injector.run(command, argument)

    def _undo(self) -> None:
        if not self._is_over:
            self._is_over = True
            self._injector.run("lose_responses", 0)
            self._injector.run("outage", False)
