"""Native threads, locks and sockets, even if gevent patches them before or after our import."""

import _thread
import importlib
import select
import socket
import sys
from collections.abc import Callable
from typing import Any


def original(module: str, name: str) -> Any:
    """Returns the original version of a standard library object that gevent may have patched."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original(module, name)
    return getattr(importlib.import_module(module), name)


start_thread: Callable[[Callable[[], object], tuple[()]], int] = original("_thread", "start_new_thread")
Lock: Callable[[], _thread.LockType] = original("_thread", "allocate_lock")
RLock: Callable[[], Any] = original("_thread", "RLock")
sleep: Callable[[float], None] = original("time", "sleep")
Socket: type[socket.socket] = original("socket", "socket")

if sys.platform == "win32":
    _select = original("select", "select")

    def is_readable(end: int, timeout: float = 0) -> bool:
        return bool(_select([end], [], [], timeout)[0])

else:
    _poll = original("select", "poll")
    _READABLE = select.POLLIN

    def is_readable(end: int, timeout: float = 0) -> bool:
        """Blocks the thread up to `timeout`, and returns whether a socket has data or is closed."""
        poll = _poll()
        poll.register(end, _READABLE)
        return bool(poll.poll(timeout * 1000))


def _hub() -> Any:
    """Returns gevent's hub if the caller is a greenlet that must yield to it in order to wait."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey and monkey.is_anything_patched():
        gevent = sys.modules["gevent"]
        # A signal handler may run in the hub, which can't yield to another greenlet.
        if gevent.getcurrent() is not (hub := gevent.get_hub()):
            return hub
    return None


def wait_readable(end: int, timeout: float) -> bool:
    """Like `is_readable`, but lets other greenlets run."""
    if (hub := _hub()) is None:
        return is_readable(end, timeout)
    event = importlib.import_module("gevent.event").Event()
    with hub.loop.io(end, 1) as watcher:
        watcher.start(event.set)
        try:
            return bool(event.wait(timeout))
        finally:
            watcher.stop()


def latch() -> tuple[Callable[[float], bool], Callable[[], object]]:
    """Returns a one-shot `(wait, wake)` pair.

    `wait` blocks the current thread or greenlet up to a timeout. Any thread may call `wake`, but only once.
    """
    if (hub := _hub()) is not None:
        event = importlib.import_module("gevent.event").Event()
        return event.wait, lambda: hub.loop.run_callback_threadsafe(event.set)
    lock = Lock()
    lock.acquire()
    return lambda timeout: lock.acquire(timeout=timeout), lock.release
