"""Keeps a client's unused connections for its next requests."""

import asyncio

from .._time import now
from .loop import is_io_thread, post
from .settings import Identity
from .wire import Wire

IDLE_TIME = 30.0
"""Seconds after which an unused connection is closed."""


class Pool:
    """Any thread may `add` and `take`. A connection belongs to the thread that removes it from `idle`."""

    def __init__(self) -> None:
        self.idle: dict[Wire, tuple[str, Identity | None, float]] = {}
        """The unused connections, oldest first, with their URLs, credentials and expiration times."""
        self._sweep: asyncio.TimerHandle | None = None
        self._is_closed = False

    def add(self, wire: Wire, url: str, identity: Identity | None) -> None:
        self.idle[wire] = (url, identity, now() + IDLE_TIME)
        if self._is_closed:
            self._discard(wire)
        elif not self._sweep:
            if is_io_thread():
                self._discard_expired()
            else:
                post(self._discard_expired)

    def take(self, url: str, identity: Identity) -> Wire | None:
        for wire, (its_url, its_identity, _) in reversed(self.idle.copy().items()):
            if (its_url, its_identity) == (url, identity) and self._remove(wire):
                # A write on a connection that the server has already closed would needlessly be in doubt.
                if wire.is_quiet():
                    return wire
                wire.close()
        return None

    def discard(self, url: str) -> None:
        for wire, (its_url, _, _) in self.idle.copy().items():
            if its_url == url:
                self._discard(wire)

    def clear(self) -> None:
        self._stop_sweep()
        for wire in self.idle.copy():
            self._discard(wire)

    def close(self) -> None:
        self._is_closed = True
        self.clear()

    def _discard(self, wire: Wire) -> None:
        if self._remove(wire):
            wire.close()

    def _remove(self, wire: Wire) -> bool:
        return self.idle.pop(wire, None) is not None

    def _stop_sweep(self) -> None:
        if self._sweep:
            self._sweep.cancel()
            self._sweep = None

    def _discard_expired(self) -> None:
        self._stop_sweep()
        for wire, (_, _, expiry) in self.idle.copy().items():
            if expiry > now():
                self._sweep = asyncio.get_running_loop().call_at(expiry, self._discard_expired)
                return
            self._discard(wire)
