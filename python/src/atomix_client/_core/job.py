"""Passes work from an application thread to the I/O thread."""

import asyncio
import inspect
import math
import os
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Generic, TypeVar

from .._time import now
from .direct import Arrival
from .loop import is_io_thread, post, spawn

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

    A job that `is_direct` begins on its caller's thread, and must follow the rules in `direct.py`.
    """

    def __init__(
        self,
        work: Coroutine[Any, Any, T],
        timeout: float,
        fallback: Callable[[], T | Exception],
        last_progress: Callable[[], float] = lambda: -math.inf,
        *,
        is_direct: bool = False,
    ) -> None:
        self._created = now()
        self._timeout = timeout
        self._last_progress = last_progress
        self._work = work
        self._fallback = fallback
        self._task: asyncio.Task[T] | None = None
        self._is_direct = is_direct and not is_io_thread()
        self._direct_result: tuple[T] | None = None
        self._pid = os.getpid()

    def __await__(self) -> Generator[Any, None, T]:
        """Runs the work directly, for a caller that is already on the I/O thread."""
        return self._work.__await__()

    @property
    def deadline(self) -> float:
        return max(self._created, self._last_progress()) + self._timeout

    @property
    def is_done(self) -> bool:
        return self._direct_result is not None or (self._task is not None and self._task.done())

    def advance(self) -> Arrival | None:
        """Runs a direct job on the calling thread until it has to wait, and raises its error if it fails.

        After an `Arrival`, the caller may advance it again. It must `start` a job that it doesn't finish.
        """
        if not self._is_direct or self._is_inherited:
            return None
        try:
            arrival: Arrival | None = self._work.send(None)
        except StopIteration as end:
            self._direct_result = (end.value,)
            return None
        return arrival

    def start(self, wake: Callable[[], object]) -> None:
        """Starts or resumes the work from any thread. The I/O thread calls `wake` when the work finishes."""

        def begin() -> None:
            self._task = spawn(self._work, wake)

        if not self._is_inherited:
            post(begin)

    def result(self) -> T:
        if self._direct_result:
            return self._direct_result[0]
        if self._task and self._task.done():
            return self._task.result()
        if isinstance(outcome := self._fallback(), Exception):
            raise outcome
        return outcome

    def cancel(self) -> None:
        if not (self.is_done or self._is_inherited or self._has_ended):
            post(self._cancel)

    def _cancel(self) -> None:
        if not self._has_ended:
            (self._task or spawn(self._work)).cancel()

    @property
    def _has_ended(self) -> bool:
        return inspect.getcoroutinestate(self._work) == inspect.CORO_CLOSED

    @property
    def _is_inherited(self) -> bool:
        """Whether another greenlet or task has forked, so that this is a copy of the parent's job."""
        return self._pid != os.getpid()
