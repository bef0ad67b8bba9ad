"""What threads do differently. The other files of this folder are generated from `aio`."""

import inspect
import threading
import time
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from typing import Any, TypeVar

from .._core.holding import Holding
from .._core.loop import submit

T = TypeVar("T")

sleep = time.sleep

_NEEDS_ASYNCIO = "this client can't run an `async` function: use AsyncClient"


def run(work: Coroutine[Any, Any, T]) -> T:
    """Waits for work of the I/O thread. An exception of a signal handler cancels it."""
    finished = threading.Lock()
    finished.acquire()
    future = submit(work)
    try:
        future.add_done_callback(lambda _: finished.release())
        # Python handles a signal that has reached another thread only when this one wakes.
        while not finished.acquire(timeout=0.5):
            pass
        return future.result()
    finally:
        future.cancel()


def caller() -> object:
    return threading.current_thread()


def check_function(function: object) -> None:
    if not callable(function):
        raise TypeError(f"{function!r} is no function")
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
        deadline = time.monotonic() + timeout
        for thread in self._threads:
            thread.join(max(0, deadline - time.monotonic()))
        return not any(thread.is_alive() for thread in self._threads)

    def unwind(self) -> None:
        """Leaves running handlers behind. Each task returns when its handler ends, or the client closes."""
