"""Real threads, also where gevent has replaced them, before or after the import of this package."""

import _thread
import importlib
import sys
from collections.abc import Callable
from typing import Any


def original(module: str, name: str) -> Any:
    """Returns an item of the standard library as it was before gevent's patches."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original(module, name)
    return getattr(importlib.import_module(module), name)


start_thread: Callable[[Callable[[], object], tuple[()]], int] = original("_thread", "start_new_thread")
Lock: Callable[[], _thread.LockType] = original("_thread", "allocate_lock")
RLock: Callable[[], Any] = original("_thread", "RLock")
sleep: Callable[[float], None] = original("time", "sleep")


def latch() -> tuple[Callable[[float], bool], Callable[[], object]]:
    """Returns a wait with a timeout for the present thread or greenlet, and its one wake-up by any thread."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey and monkey.is_anything_patched():
        gevent = sys.modules["gevent"]
        hub = gevent.get_hub()
        # A signal handler may run in the hub, which has no greenlet to switch to.
        if gevent.getcurrent() is not hub:
            event = importlib.import_module("gevent.event").Event()
            return event.wait, lambda: hub.loop.run_callback_threadsafe(event.set)
    lock = Lock()
    lock.acquire()
    return lambda timeout: lock.acquire(timeout=timeout), lock.release
