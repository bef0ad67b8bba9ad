# Generated from aio/_grant.py by tools/generate.py. Don't edit.
"""Grants, and the blocks that hold them."""

import copy
import sys
from collections.abc import Callable
from typing import Generic, TypeVar

from .._core.blocks import Blocks
from .._core.holding import Holding
from .._core.job import Job
from .._core.link import Link
from .._core.loop import happens
from .._errors import Lost, NotAcquired
from .._time import Duration, seconds
from . import _bridge
from ._handle import Handle

G = TypeVar("G", bound="Grant")
F = TypeVar("F", bound="Fenceable")


class Grant:
    """Something that this client holds, and renews until it is released.

    As a context manager, it releases at the end of the block, and raises `Lost` if the block has outlasted
    it. Under asyncio, a loss also cancels the block.
    """

    def __init__(self, link: Link, holding: Holding) -> None:
        self._connection = link.local
        self._grants = self._connection.grants
        self._holding = holding
        self._interruption: _bridge.Interruption | None = None
        self.path = holding.slot.path

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}, valid for {self.valid_for:.1f} s>"

    @property
    def valid_for(self) -> float:
        """Seconds for which no other client can get the grant. Zero after a loss or a release."""
        return self._holding.valid_for()

    @property
    def is_valid(self) -> bool:
        """Whether the grant is valid at this moment."""
        self._holding.yield_to_renewal()
        return self.valid_for > 0

    def check(self, need: Duration = 0) -> None:
        """Raises `Lost` unless the grant stays valid for more than `need`. It sends nothing.

        If calls into C have kept the GIL from a renewal, this and `is_valid` first let the renewal finish.
        """
        self._holding.yield_to_renewal()
        left = self.valid_for
        if left > seconds(need):
            return
        if self._holding.is_ended or self._holding.loss():
            raise self._lost()
        limit = (
            "the queue's timeouts and `session_timeout`" if self._holding.slot.take else "`session_timeout`"
        )
        raise Lost(
            f"{self._holding} has {left:.1f} s left, and the step needs {seconds(need):g} s: see {limit}"
        )

    def lost(self, timeout: Duration | None = None) -> bool:
        """Waits until the grant is lost or released. Returns `False` if the timeout comes first."""
        if not self._holding.loss():
            wait = seconds(timeout)
            _bridge.run(Job(happens(self._holding.over, wait), wait, lambda: False))
        return self._holding.is_ended or self._holding.loss() is not None

    def release(self) -> None:
        """Gives the grant back. After 3 s without an answer, the client keeps trying in the background."""
        if not (self._holding.is_inherited or self._holding.is_ended):
            self._grants.abandon(self._holding)
            _bridge.run(self._grants.returned(self._holding))

    def __enter__(self: G) -> G:
        if self._interruption:
            raise RuntimeError(f"{self._holding} has had its block: acquire it again")
        self._interruption = _bridge.Interruption(self._holding)
        if self._holding.is_ended or self._holding.loss():
            self._interruption.end(None)
            self.release()
            raise self._lost()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if self._holding.is_inherited:
            return
        is_interrupted = self._disarm(error)
        try:
            self._leave(error)
        finally:
            self._grants.abandon(self._holding)
        if is_interrupted:
            raise self._lost() from error

    def _disarm(self, error: BaseException | None) -> bool:
        return self._interruption is not None and self._interruption.end(error)

    def _leave(self, error: BaseException | None) -> None:
        self.release()
        if error is None and self._holding.loss():
            raise self._lost()

    def _lost(self) -> Lost:
        return Lost(f"lost {self._holding}: {self._holding.loss() or 'it was given back'}")

    def _acquire(self, timeout: Duration | None) -> bool:
        try:
            return _bridge.run(self._grants.acquire(self._holding, seconds(timeout)))
        except BaseException:
            # The grant may have come in the same moment as the interruption.
            self._grants.abandon(self._holding)
            raise


class Guard(Grant):
    """A grant with a fencing token: an exclusive lock, a leadership or a task."""

    @property
    def token(self) -> int:
        """The fencing token, for stores outside Atomix. A later holder has a greater one."""
        return int(self._holding.grant["token"])


class Claim(Generic[G]):
    """Acquires a grant for each block that enters it. Threads and tasks may share it. It is not reentrant."""

    def __init__(self, make: Callable[[], G], timeout: Duration | None) -> None:
        self._make = make
        self._timeout = seconds(timeout)
        self._blocks: Blocks[G] = Blocks()

    def acquire(self, *, timeout: Duration | None = None) -> G:
        """Waits for the grant, which the caller must release. `timeout` replaces that of the handle.

        At the timeout it raises `NotAcquired`, or `Unavailable` if the cluster has not answered.
        """
        wait = self._timeout if timeout is None else seconds(timeout)
        grant = self._make()
        if not grant._acquire(wait):
            raise NotAcquired(f"another holder still has {grant._holding} after {wait:g} s", "held")
        return grant

    def try_acquire(self) -> G | None:
        """Returns the grant if it is free now."""
        grant = self._make()
        return grant if grant._acquire(0) else None

    def __enter__(self) -> G:
        grant = self.acquire()
        try:
            grant.__enter__()
            self._blocks.enter(grant, sys._getframe().f_back)
        except BaseException:
            grant._grants.abandon(grant._holding)
            raise
        return grant

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        candidates, ended = self._blocks.leave(sys._getframe().f_back)
        own = candidates[0] if len(candidates) == 1 else None
        for grant in ended:
            if grant is not own:
                grant._disarm(None)
                grant._grants.abandon(grant._holding)
        if own:
            own.__exit__(kind, error, traceback)
        elif error is None:
            for grant in candidates:
                if grant._holding.loss():
                    raise grant._lost()


def fence_of(guard: Guard) -> str:
    if not isinstance(guard, Guard):
        raise TypeError(
            f"{guard!r} has no fencing token: give the guard of a lock, a leadership or an attempt"
        )
    return str(guard._holding.grant["fence"])


class Fenceable(Handle):
    """A handle whose writes can depend on a grant."""

    _guard: Guard | None = None

    def fenced(self: F, guard: Guard) -> F:
        """Returns a handle whose writes raise `Fenced` once the cluster has passed the grant on."""
        fence_of(guard)
        handle = copy.copy(self)
        handle._guard = guard
        return handle

    def _fence(self) -> dict[str, str]:
        return {"Atomix-Fence": fence_of(self._guard)} if self._guard else {}
