"""The parts of the asyncio API that can't be converted automatically to synchronous code.

`_sync/_bridge.py` is the handwritten counterpart. Every other file in `_sync` is generated.
"""

import asyncio
import inspect
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import suppress
from typing import Any, TypeVar

from .._core.direct import Arrival
from .._core.holding import Holding
from .._core.job import LEEWAY, Job
from .._core.session import CLOSING_TIME
from .._time import now

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., object])
S = TypeVar("S", bound="Starting")


async def run(job: Job[T]) -> T:
    """Runs a job and returns its result. Canceling the caller also cancels the job."""
    try:
        try:
            arrival = job.advance()
        except Exception:
            # The job has failed without waiting, and a loop that repeats it must not starve the other tasks.
            await asyncio.sleep(0)
            raise
        while arrival and await _wait_readable(arrival):
            arrival = job.advance()
        return job.result() if job.is_done else await _hand_over(job)
    finally:
        job.cancel()


async def _wait_readable(arrival: Arrival) -> bool:
    # The timer would never fire if freezegun has replaced the loop's clock.
    if not inspect.isbuiltin(time.monotonic):
        return False
    loop = asyncio.get_running_loop()
    ready: asyncio.Future[bool] = loop.create_future()

    def wake(is_readable: bool) -> None:
        if not ready.done():
            ready.set_result(is_readable)

    try:
        loop.add_reader(arrival.socket, wake, True)
    except NotImplementedError:
        # The default event loop on Windows can't watch a socket.
        return False
    try:
        timer = loop.call_later(arrival.timeout, wake, False)
        try:
            return await ready
        finally:
            timer.cancel()
    finally:
        loop.remove_reader(arrival.socket)


async def _hand_over(job: Job[T]) -> T:
    loop = asyncio.get_running_loop()
    alarm: asyncio.Future[None] | None = None

    def ring() -> None:
        if alarm and not alarm.done():
            alarm.set_result(None)

    def wake() -> None:
        # The application's event loop may already be closed.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(ring)

    async def wait(timeout: float) -> bool:
        nonlocal alarm
        alarm = loop.create_future()
        timer = loop.call_later(timeout, ring)
        try:
            await alarm
        finally:
            timer.cancel()
        return job.is_done

    job.start(wake)
    while (left := job.deadline - now()) > 0:
        # Limit each wait, because some event loops don't accept an infinite delay.
        if await wait(min(left, 3600)):
            return job.result()
    await wait(LEEWAY)
    return job.result()


async def sleep(seconds: float) -> None:
    """Sleeps using a timer on the I/O thread, because freezegun freezes the application loop's timers."""
    pause = asyncio.sleep(seconds)
    await (run(Job(pause, seconds, lambda: None)) if seconds else pause)


def runs_in_caller(method: F) -> F:
    """Marks a plain method that returns a coroutine, so that mocks treat it like an `async` method.

    Such a method can change its caller's context even if the coroutine then runs in another task, as it does
    with `asyncio.shield`, and with `asyncio.wait_for` before Python 3.12.
    """
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(method)
    else:
        vars(method)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return method


def mutex() -> asyncio.Lock:
    return asyncio.Lock()


def check_function(function: object) -> None:
    if not callable(function):
        raise TypeError(f"{function!r} is not callable: pass a function")


async def result_of(result: Awaitable[T] | T) -> T:
    """Returns the result of an application's function, awaiting it if necessary."""
    return await result if inspect.isawaitable(result) else result


class Starting:
    """The base class of watches, which start as early as possible. With asyncio, you can await one."""

    async def open(self: S) -> S:
        raise NotImplementedError

    def _start(self) -> None:
        """Does nothing, because a plain call can't wait for the cluster."""

    def __await__(self: S) -> Generator[Any, None, S]:
        return self.open().__await__()


class Interruption:
    """Cancels the current asyncio task when a grant is lost."""

    def __init__(self, holding: Holding) -> None:
        self._task = asyncio.current_task()
        self._loop = asyncio.get_running_loop()
        self._has_cancelled = False
        if sys.version_info >= (3, 11):
            self._earlier = self._task.cancelling() if self._task else 0
        holding.on_loss = self._notify

    def _notify(self) -> None:
        # The application's event loop may already be closed.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        if self._task:
            self._has_cancelled = self._task.cancel()

    def end(self, error: BaseException | None) -> bool:
        """Stops watching the grant. Returns whether `error` is a cancellation caused only by its loss."""
        task = self._task
        self._task = None
        if not (task and self._has_cancelled):
            return False
        if sys.version_info >= (3, 11) and task.uncancel() > self._earlier:
            return False
        return isinstance(error, asyncio.CancelledError)


class Lanes:
    """Runs `count` copies of a function concurrently, as asyncio tasks."""

    def __init__(self, count: int, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._tasks = [asyncio.create_task(function(), name="atomix-worker") for _ in range(count)]

    async def join(self, timeout: float) -> bool:
        _, pending = await asyncio.wait(self._tasks, timeout=timeout)
        return not pending

    async def unwind(self) -> None:
        """Gives canceled handlers time to clean up."""
        await self.join(CLOSING_TIME)
