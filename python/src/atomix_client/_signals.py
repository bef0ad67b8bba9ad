"""Lets all workers in a process share one SIGTERM handler."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType


class _Handler:
    def __init__(self) -> None:
        self.pid = os.getpid()
        self.previous = signal.getsignal(signal.SIGTERM) or signal.SIG_DFL
        self.stops: list[Callable[[], None]] = []

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if self.pid != os.getpid():
            # A forked child has no workers, and `terminate()` must still stop it. Restore the previous
            # handler and raise the signal again.
            signal.signal(number, self.previous)
            signal.raise_signal(number)
            return
        for stop in self.stops:
            stop()
        if callable(self.previous):
            self.previous(number, frame)


@contextmanager
def at_sigterm(stop: Callable[[], None]) -> Iterator[None]:
    """Calls `stop` on SIGTERM during the block, followed by any handler that the application installed."""
    if threading.current_thread() is not threading.main_thread():
        raise RuntimeError(
            "only the main thread can handle SIGTERM: in other threads, create a worker with "
            "`worker(...)` and call its `run()` and `stop()` methods"
        )
    present = signal.getsignal(signal.SIGTERM)
    handler = present if isinstance(present, _Handler) and present.pid == os.getpid() else _Handler()
    handler.stops.append(stop)
    signal.signal(signal.SIGTERM, handler)
    try:
        yield
    finally:
        handler.stops.remove(stop)
        is_installed = signal.getsignal(signal.SIGTERM) is handler
        if is_installed and not handler.stops:
            signal.signal(signal.SIGTERM, handler.previous)
