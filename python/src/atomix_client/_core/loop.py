"""The I/O thread and its event loop, which all clients in a process share."""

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
"""Maximum seconds that a fork waits for the I/O thread to become idle."""
POLL_PAUSE = 0.001
"""Minimum seconds between polls for I/O while the loop has other work, because each poll releases the GIL."""

_getaddrinfo = native.original("socket", "getaddrinfo")

# Avoid epoll and kqueue. A forked child would share their kernel state, and its cleanup could modify it.
if sys.platform == "win32":
    _Stateless = selectors.SelectSelector
else:

    class _Stateless(selectors.PollSelector):
        _selector_cls = native.original("select", "poll")


class _Selector(_Stateless):
    """A selector that holds the `busy` lock except while waiting for events, so a fork can wait for it."""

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
        # Use our own clock, because freezegun freezes the one that asyncio normally uses.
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
        # Use a dedicated thread. The default executor rejects new work once the main thread has exited, even
        # if other threads are still running.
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
"""The event loops, keyed by process ID because uWSGI forks without running Python's fork hooks."""
_inherited: list[_Loop] = []
"""Parent processes' loops, kept alive so that their finalizers can't touch a parent's connections."""
_tasks: set[asyncio.Task[Any]] = set()


def _running() -> _Loop:
    if loop := _loops.get(os.getpid()):
        return loop
    # No kind of lock is safe across threads, greenlets, signal handlers and forks, so callers may race to
    # create the loop. The losing loops close themselves in `serve`.
    loop = _Loop()
    native.start_thread(loop.serve, ())
    return _loops.setdefault(os.getpid(), loop)


def is_io_thread() -> bool:
    return isinstance(asyncio._get_running_loop(), _Loop)


def post(callback: Callable[[], object]) -> None:
    """Schedules `callback` on the I/O thread. Safe to call from any thread or from a signal handler.

    The callback doesn't inherit the caller's context variables.
    """
    _running().call_soon_threadsafe(callback, context=contextvars.Context())


def spawn(work: Coroutine[Any, Any, T], wake: Callable[[], object] | None = None) -> asyncio.Task[T]:
    """Starts a task that keeps running even if its caller stops waiting, and calls `wake` when it ends."""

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
    """Runs `work` with a timeout. Raises `TimeoutError` on time, even if `work` is slow to cancel."""
    task = spawn(work)
    try:
        await asyncio.wait([task], timeout=None if timeout == math.inf else timeout)
        if not task.done():
            raise TimeoutError("no response in time")
        return task.result()
    finally:
        task.cancel()


async def happens(event: asyncio.Event, timeout: float) -> bool:
    """Waits for `event`, and returns whether it was set within `timeout`."""
    try:
        return event.is_set() or await within(timeout, event.wait())
    except TimeoutError:
        return False


def _before_fork() -> None:
    # Wait until the I/O thread is idle. While busy, it may hold a lock in the import system or in OpenSSL,
    # which would stay locked forever in the child.
    if loop := _loops.get(os.getpid()):
        loop.selector.busy.acquire(timeout=FORK_WAIT)


def _in_parent() -> None:
    try:
        if loop := _loops.get(os.getpid()):
            loop.selector.busy.release()
    except RuntimeError:
        log.debug("the process forked while the I/O thread was busy")


_forks = 0


def process_key() -> tuple[int, int]:
    """Identifies this process, even if it has the process ID of an ancestor that has exited."""
    return os.getpid(), _forks


def _in_child() -> None:
    global _forks
    _forks += 1
    # Forget the parent's loop, because a later descendant could reuse the parent's process ID.
    _inherited.extend(_loops.values())
    _loops.clear()


if sys.platform != "win32":
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
