"""Native threads and locks, even if gevent patches the standard library before or after our import."""

import _thread
import importlib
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


def latch() -> tuple[Callable[[float], bool], Callable[[], object]]:
    """Returns a one-shot `(wait, wake)` pair.

    `wait` blocks the current thread or greenlet up to a timeout. Any thread may call `wake`, but only once.
    """
    monkey = sys.modules.get("gevent.monkey")
    if monkey and monkey.is_anything_patched():
        gevent = sys.modules["gevent"]
        hub = gevent.get_hub()
        # A signal handler may run in gevent's hub, which can't yield to another greenlet. Use a native lock
        # in that case.
        if gevent.getcurrent() is not hub:
            event = importlib.import_module("gevent.event").Event()
            return event.wait, lambda: hub.loop.run_callback_threadsafe(event.set)
    lock = Lock()
    lock.acquire()
    return lambda timeout: lock.acquire(timeout=timeout), lock.release
