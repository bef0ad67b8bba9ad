"""Passes work from an application thread to the I/O thread."""

import asyncio
import math
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Generic, TypeVar

from .._time import now
from .loop import post, spawn

T = TypeVar("T")

LEEWAY = 0.5
"""Extra seconds that a caller waits after a job's deadline, in case the whole process was paused."""
STALLED = (
    "the client's background I/O thread didn't respond in time: it is overloaded, or blocked by a log "
    "handler or by reading a token or certificate file"
)


class Job(Generic[T]):
    """A coroutine that runs on the I/O thread, and is expected to finish within `timeout`.

    The caller also enforces the timeout, in case the I/O thread stalls. If the work hasn't finished by then,
    `fallback` provides the result, or returns the exception to raise. The timeout starts again at the time
    that `last_progress` returns.
    """

    def __init__(
        self,
        work: Coroutine[Any, Any, T],
        timeout: float,
        fallback: Callable[[], T | Exception],
        last_progress: Callable[[], float] = lambda: -math.inf,
    ) -> None:
        self._created = now()
        self._timeout = timeout
        self._last_progress = last_progress
        self._work = work
        self._fallback = fallback
        self._task: asyncio.Task[T] | None = None

    def __await__(self) -> Generator[Any, None, T]:
        """Runs the work directly, for a caller that is already on the I/O thread."""
        return self._work.__await__()

    @property
    def deadline(self) -> float:
        return max(self._created, self._last_progress()) + self._timeout

    @property
    def is_done(self) -> bool:
        return self._task is not None and self._task.done()

    def start(self, wake: Callable[[], object]) -> None:
        """Starts the work from any thread. The I/O thread calls `wake` when the work finishes."""

        def begin() -> None:
            self._task = spawn(self._work, wake)

        post(begin)

    def result(self) -> T:
        if self._task and self._task.done():
            return self._task.result()
        if isinstance(outcome := self._fallback(), Exception):
            raise outcome
        return outcome

    def cancel(self) -> None:
        if not self.is_done:
            post(lambda: self._task and self._task.cancel())
