"""The thread that does all I/O of a process."""

import asyncio
import concurrent.futures
import contextvars
import logging
import math
import os
import selectors
import socket
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar
from weakref import WeakSet

T = TypeVar("T")

log = logging.getLogger("atomix_client")

FORK_WAIT = 5.0
"""Maximum seconds for which a fork waits until the thread is idle."""

# An epoll or a kqueue would be shared with a forked child, whose clean-up could change it.
if sys.platform == "win32":
    _Stateless = selectors.SelectSelector
else:
    _Stateless = selectors.PollSelector


class _Selector(_Stateless):
    """Holds `busy` except while the thread waits for events."""

    def __init__(self) -> None:
        super().__init__()
        self.busy = threading.RLock()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self.busy.release()
        try:
            return super().select(timeout)
        finally:
            self.busy.acquire()


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self.selector = _Selector()
        super().__init__(self.selector)

    def serve(self) -> None:
        with self.selector.busy:
            self.run_forever()

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        # The default executor refuses work once the main thread has ended, although other threads go on.
        found: concurrent.futures.Future[Any] = concurrent.futures.Future()
        found.set_running_or_notify_cancel()

        def resolve() -> None:
            try:
                found.set_result(socket.getaddrinfo(host, port, **options))
            except Exception as error:
                found.set_exception(error)

        try:
            threading.Thread(target=resolve, name="atomix-dns", daemon=True).start()
        except RuntimeError:
            resolve()
        return await asyncio.wrap_future(found)


_loop: _Loop | None = None
_starting = threading.RLock()
_tasks: set[asyncio.Task[Any]] = set()
_given_up: WeakSet[asyncio.Task[Any]] = WeakSet()
_inherited: list[_Loop | None] = []
"""The loops of parent processes. Their finalisers must not touch the parent's connections."""


def _running() -> _Loop:
    global _loop
    with _starting:
        if _loop is None:
            loop = _Loop()
            threading.Thread(target=loop.serve, name="atomix-io", daemon=True).start()
            _loop = loop
        return _loop


def submit(work: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
    """Starts a coroutine from any thread, without the caller's context variables."""
    return contextvars.Context().run(asyncio.run_coroutine_threadsafe, work, _running())


def post(callback: Callable[[], object]) -> None:
    """Schedules a call from any thread, or from a signal handler."""
    _running().call_soon_threadsafe(callback, context=contextvars.Context())


def spawn(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task that goes on if its caller stops waiting."""

    def forget(task: asyncio.Task[T]) -> None:
        _tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            log.debug("a background step has failed: %r", error)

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
            raise TimeoutError("no answer in time")
        return task.result()
    finally:
        give_up(task)


def give_up(task: asyncio.Task[Any]) -> None:
    """Cancels a task, and leaves a mark in case the HTTP library swallows the cancellation."""
    if task.cancel():
        _given_up.add(task)


def is_given_up() -> bool:
    return asyncio.current_task() in _given_up


async def happens(event: asyncio.Event, timeout: float) -> bool:
    """Returns whether the event is set within the timeout."""
    try:
        return event.is_set() or await within(timeout, event.wait())
    except TimeoutError:
        return False


def _before_fork() -> None:
    # A busy thread may hold a lock of the import system or of OpenSSL, which the child could never take.
    if _loop:
        _loop.selector.busy.acquire(timeout=FORK_WAIT)


def _in_parent() -> None:
    try:
        if _loop:
            _loop.selector.busy.release()
    except RuntimeError:
        log.debug("the process has forked while the I/O thread was busy")


def _in_child() -> None:
    global _loop, _starting
    _inherited.append(_loop)
    _loop = None
    _starting = threading.RLock()


if sys.platform != "win32":
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
