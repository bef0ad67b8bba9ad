"""Runs a schedule in the background, by calling the gateway whenever it says that a task may be due."""

import asyncio
import math
from collections.abc import Callable, Mapping
from typing import Any

from .._errors import AtomixError, Closed, Lost
from .._time import now
from .loop import happens, log, post, spawn
from .request import Reply, Request
from .transport import WARNING_INTERVAL, Transport

RETRY_PAUSE = 1.0


class Ticking:
    def __init__(self, transport: Transport, path: str, query: Mapping[str, object], task: Any) -> None:
        self._transport = transport
        self._path = path
        self._query = query
        self._task = task
        self._has_succeeded = False
        self._pause = 0.0
        self._warned_at = -math.inf
        self._is_stopped = False
        self._stopping = asyncio.Event()

    def __str__(self) -> str:
        return f"the schedule {self._query['name']!r} of {self._path}"

    def request(self) -> Request:
        query = {**self._query, "resume": self._has_succeeded or None}
        return Request("POST", f"tasks/schedule{self._path}", query, self._task)

    def note_success(self, reply: Reply) -> None:
        if not self._has_succeeded:
            for warning in reply.data["warnings"]:
                log.warning("%s: %s", self, warning)
        self._has_succeeded = True
        self._pause = reply.data["call_again_ms"] / 1000

    def note_failure(self, error: AtomixError) -> None:
        self._pause = RETRY_PAUSE
        if now() >= self._warned_at + WARNING_INTERVAL:
            self._warned_at = now()
            log.warning("%s is delayed, and the client will keep trying: %s", self, error)

    def start(self, check: Callable[[], None]) -> None:
        """Starts the calls from any thread. They end once `check` raises `Lost`."""
        post(lambda: spawn(self._run(check)))

    def stop(self) -> None:
        """Prevents any further attempts. Safe to call from any thread."""
        self._is_stopped = True
        post(self._stopping.set)

    async def _run(self, check_guards: Callable[[], None]) -> None:
        def check() -> None:
            if self._is_stopped:
                raise Closed(f"{self} was stopped")
            check_guards()

        while not await happens(self._stopping, self._pause):
            request = self.request()
            request.check = check
            try:
                # This doesn't count as one of the application's calls, so those can't make a run late.
                self.note_success(await self._transport.send(request, now() + WARNING_INTERVAL))
            except Closed:
                return
            except Lost as error:
                log.warning("%s has stopped: %s", self, error)
                return
            except AtomixError as error:
                self.note_failure(error)
