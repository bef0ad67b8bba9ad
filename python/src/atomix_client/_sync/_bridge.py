"""What threads do differently. The other files of this folder are generated from `aio`."""

import inspect
import threading
import time
from collections.abc import Callable
from contextvars import copy_context
from typing import TypeVar

from .._core.holding import Holding
from .._core.job import LEEWAY, Job
from .._core.native import latch
from .._time import now

T = TypeVar("T")

_NEEDS_ASYNCIO = "the synchronous client can't run an `async` function: use AsyncClient"


def run(job: Job[T]) -> T:
    """Waits for work of the I/O thread. An exception of a signal handler cancels it."""
    wait, wake = latch()
    try:
        job.start(wake)
        while (left := job.deadline - now()) > 0:
            # Python handles a signal that has reached another thread only when this one wakes.
            if wait(min(left, 0.5)):
                return job.result()
        wait(LEEWAY)
        return job.result()
    finally:
        job.cancel()


def sleep(seconds: float) -> None:
    # gevent may replace the function after the import.
    time.sleep(seconds)


def check_function(function: object) -> None:
    if not callable(function):
        raise TypeError(f"{function!r} is not callable: pass a function")
    if inspect.iscoroutinefunction(function):
        raise TypeError(_NEEDS_ASYNCIO)


def result_of(result: T) -> T:
    """Finishes a call of the user's function. A coroutine has not run, so it must not count as a success."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(_NEEDS_ASYNCIO)
    return result


class Interruption:
    """A thread can't be interrupted. It learns of a loss from `check`, and at the end of its block."""

    def __init__(self, holding: Holding) -> None:
        pass

    def end(self, error: BaseException | None) -> bool:
        return False


class Lanes:
    """Runs a function several times at once, in threads that don't keep the process alive."""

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
        """Leaves running handlers behind. Each task returns when its handler ends, or the client closes."""
