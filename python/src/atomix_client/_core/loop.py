"""The thread that does all I/O of a process."""

import asyncio
import contextvars
import logging
import math
import os
import selectors
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

from .._time import now
from . import native

T = TypeVar("T")

log = logging.getLogger("atomix_client")

FORK_WAIT = 5.0
"""Maximum seconds for which a fork waits until the thread is idle."""
POLL_PAUSE = 0.001
"""Seconds for which a loop that has work does not look for more. Each look gives the GIL away."""

_getaddrinfo = native.original("socket", "getaddrinfo")

# An epoll or a kqueue would be shared with a forked child, whose clean-up could change it.
if sys.platform == "win32":
    _Stateless = selectors.SelectSelector
else:

    class _Stateless(selectors.PollSelector):
        _selector_cls = native.original("select", "poll")


class _Selector(_Stateless):
    """Holds `busy` except while the thread waits for events."""

    def __init__(self) -> None:
        super().__init__()
        self.busy = native.RLock()
        self._polled = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0 and now() < self._polled + POLL_PAUSE:
            return []
        self.busy.release()
        try:
            return super().select(timeout)
        finally:
            self.busy.acquire()
            self._polled = now()


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self.selector = _Selector()
        super().__init__(self.selector)

    def time(self) -> float:
        # freezegun stops the clock that asyncio would use.
        return now()

    def serve(self) -> None:
        if _loops.setdefault(os.getpid(), self) is not self:
            self.close()
            return
        threading.current_thread().name = "atomix-io"
        with self.selector.busy:
            while True:
                try:
                    self.run_forever()
                except BaseException:
                    # The error may come from a log handler, which would raise it again.
                    with suppress(BaseException):
                        log.exception(
                            "the client's background I/O thread hit an unexpected error and will keep running"
                        )
                    native.sleep(0.1)

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        # The default executor refuses work once the main thread has ended, although other threads go on.
        found = self.create_future()

        def resolve() -> None:
            try:
                settle = partial(found.set_result, _getaddrinfo(host, port, **options))
            except Exception as error:
                settle = partial(found.set_exception, error)
            self.call_soon_threadsafe(lambda: found.done() or settle())

        try:
            native.start_thread(resolve, ())
        except RuntimeError:
            resolve()
        return await found


_loops: dict[int, _Loop] = {}
"""The loop of each process id, because uWSGI forks without Python's hooks."""
_inherited: list[_Loop] = []
"""The loops of parent processes. Their finalisers must not touch the parent's connections."""
_tasks: set[asyncio.Task[Any]] = set()


def _running() -> _Loop:
    if loop := _loops.get(os.getpid()):
        return loop
    # No lock suits threads, greenlets, signals and forks. So callers may race, and a spare loop ends itself.
    loop = _Loop()
    native.start_thread(loop.serve, ())
    return _loops.setdefault(os.getpid(), loop)


def post(callback: Callable[[], object]) -> None:
    """Schedules a call from any thread, or from a signal handler, without the caller's context variables."""
    _running().call_soon_threadsafe(callback, context=contextvars.Context())


def spawn(work: Coroutine[Any, Any, T], wake: Callable[[], object] | None = None) -> asyncio.Task[T]:
    """Starts a task that goes on if its caller stops waiting. It calls `wake` at its end."""

    def forget(task: asyncio.Task[T]) -> None:
        _tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if wake:
            wake()
        elif error:
            log.debug("a background operation failed: %r", error)

    task = asyncio.create_task(work)
    _tasks.add(task)
    task.add_done_callback(forget)
    return task


async def within(timeout: float, work: Coroutine[Any, Any, T]) -> T:
    """Raises `TimeoutError` in time, also if the work is slow to react to its cancellation."""
    task = spawn(work)
    try:
        await asyncio.wait([task], timeout=None if timeout == math.inf else timeout)
        if not task.done():
            raise TimeoutError("no response in time")
        return task.result()
    finally:
        task.cancel()


async def happens(event: asyncio.Event, timeout: float) -> bool:
    """Returns whether the event is set within the timeout."""
    try:
        return event.is_set() or await within(timeout, event.wait())
    except TimeoutError:
        return False


def _before_fork() -> None:
    # A busy thread may hold a lock of the import system or of OpenSSL, which the child could never take.
    if loop := _loops.get(os.getpid()):
        loop.selector.busy.acquire(timeout=FORK_WAIT)


def _in_parent() -> None:
    try:
        if loop := _loops.get(os.getpid()):
            loop.selector.busy.release()
    except RuntimeError:
        log.debug("the process forked while the I/O thread was busy")


def _in_child() -> None:
    # A later child may get the id of a parent that has ended.
    _inherited.extend(_loops.values())
    _loops.clear()


if sys.platform != "win32":
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
