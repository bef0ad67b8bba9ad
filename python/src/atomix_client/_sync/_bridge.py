"""The parts of the synchronous API that differ from asyncio. The rest of this package is generated."""

import inspect
import threading
import time
from collections.abc import Callable
from contextvars import copy_context
from typing import TypeVar

from .._core.holding import Holding
from .._core.job import LEEWAY, Job
from .._core.native import latch, wait_readable
from .._time import now

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., object])

_NEEDS_ASYNCIO = "the synchronous client can't run an `async` function: use AsyncClient"


def run(job: Job[T]) -> T:
    """Runs a job and returns its result. An exception from a signal handler cancels the job."""
    try:
        while (arrival := job.advance()) and wait_readable(*arrival):
            pass
        if job.is_done:
            return job.result()
        wait, wake = latch()
        job.start(wake)
        while (left := job.deadline - now()) > 0:
            # Wake up regularly. If the OS delivers a signal to another thread, Python doesn't run the
            # signal's handler until the main thread wakes up.
            if wait(min(left, 0.5)):
                return job.result()
        wait(LEEWAY)
        return job.result()
    finally:
        job.cancel()


def sleep(seconds: float) -> None:
    # Look up `time.sleep` on each call, because gevent may patch it after this module is imported.
    time.sleep(seconds)


def runs_in_caller(method: F) -> F:
    return method


def mutex() -> threading.Lock:
    return threading.Lock()


def check_function(function: object) -> None:
    if not callable(function):
        raise TypeError(f"{function!r} is not callable: pass a function")
    if inspect.iscoroutinefunction(function):
        raise TypeError(_NEEDS_ASYNCIO)


def result_of(result: T) -> T:
    """Returns the result of an application's function. Rejects a coroutine, whose code hasn't run."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(_NEEDS_ASYNCIO)
    return result


class Starting:
    """The base class of watches, which start as early as possible."""

    def _subscribe(self) -> None:
        raise NotImplementedError

    def _start(self) -> None:
        self._subscribe()


class Interruption:
    """Does nothing, because a thread can't be interrupted.

    Synchronous code learns that a grant was lost by calling `check`, or when it leaves the block.
    """

    def __init__(self, holding: Holding) -> None:
        pass

    def end(self, error: BaseException | None) -> bool:
        return False


class Lanes:
    """Runs `count` copies of a function concurrently, in daemon threads."""

    def __init__(self, count: int, function: Callable[[], None]) -> None:
        self._threads = [
            threading.Thread(target=copy_context().run, args=[function], name="atomix-worker", daemon=True)
            for _ in range(count)
        ]
        for thread in self._threads:
            thread.start()

    def join(self, timeout: float) -> bool:
        deadline = now() + timeout
        for thread in self._threads:
            thread.join(max(0, deadline - now()))
        return not any(thread.is_alive() for thread in self._threads)

    def unwind(self) -> None:
        """Does nothing, because a thread can't be canceled.

        A running handler's task returns to the queue when the handler finishes or the client closes.
        """
