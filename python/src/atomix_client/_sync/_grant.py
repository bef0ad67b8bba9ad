# Generated from aio/_grant.py by tools/generate.py. Don't edit.
"""Grants, and the context managers that acquire and release them."""

import copy
import sys
import weakref
from collections.abc import Callable
from typing import Generic, TypeVar

from .._core.blocks import Blocks
from .._core.guarding import GrantScope, leave_guards
from .._core.holding import ROUTES, Holding
from .._core.job import Job
from .._core.link import Link
from .._core.loop import happens
from .._core.protection import FENCE
from .._errors import Lost, NotAcquired
from .._measuring import TimedCall
from .._time import Duration, seconds
from . import _bridge
from ._handle import Handle

G = TypeVar("G", bound="Grant")
T = TypeVar("T")
F = TypeVar("F", bound="Fenceable")


class Grant:
    """A lock, permit, leadership, group membership or task that this client currently holds.

    The client renews a grant in the background until you release it. A grant can still be *lost*, for example
    if the process is paused or disconnected for too long, or if an operator revokes the grant. You must then
    stop the work that depends on it, because another client may take over. The client learns of a
    revocation no later than its next renewal, which is within a third of its `session_timeout`.

    When you use a grant as a context manager, it is released at the end of the block. If the grant was lost
    in the meantime, leaving the block raises `Lost`, unless the block is already raising an exception.

    Code that runs under a lock, permit, leadership or task is fenced by it, and so is the work that it
    starts. Once the grant is lost, their writes to its cluster raise `Lost`. If the grant is a `Guard`, the
    cluster also rejects a write, transaction, submission or message that was sent earlier but arrives late.
    To make an exception, use `unfenced`.

    - You run under a grant from when you acquire it or enter its block until it is released, by any thread.
      Acquiring the same lock again replaces the earlier grant. Outside a block, so does taking another permit
      of the same semaphore, or another task from the same queue.
    - The work that you start is whatever inherits your `contextvars` context: asyncio tasks,
      `asyncio.to_thread` and a worker's handlers. For your own thread or pool, run the function through
      `contextvars.copy_context().run`. A forked process inherits nothing.
    - That work remains fenced permanently if the grant is lost, and is free after any other ending. If other
      code releases your lost grant, the tasks that you start before your next write still inherit the loss.

    With asyncio, losing the grant also cancels the block. Synchronous code can't be interrupted, so it should
    call `check` between steps.
    """

    def __init__(self, link: Link, holding: Holding) -> None:
        self._link = link
        self._connection = link.local
        self._grants = self._connection.grants
        self._holding = holding
        self._interruption: _bridge.Interruption | None = None
        self._awaited: GrantScope | None = None
        self.path = holding.slot.path
        """The path of the resource that this grant belongs to."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}, valid for {self.valid_for:.1f} s>"

    @property
    def valid_for(self) -> float:
        """The number of seconds for which no other client can take over this grant.

        This is zero once the grant is lost or released.
        """
        return self._holding.valid_for()

    @property
    def is_valid(self) -> bool:
        """Whether you can rely on this grant right now.

        This becomes `False` before the cluster can give the grant to another client. Like `check`, it doesn't
        contact the cluster, but may pause briefly to let an overdue renewal finish.
        """
        self._holding.yield_to_renewal()
        return self.valid_for > 0

    def check(self, need: Duration = 0) -> None:
        """Raises `Lost` unless this grant will remain valid for longer than `need`.

        Call this before each step of your work, and pass the time that the step may take. The check uses the
        local clock and doesn't contact the cluster. Because the process can be paused right after a check,
        you should also protect your writes to other systems with `Guard.token`.

        Calls into C that hold the GIL can delay the background renewal. If that happened, this method first
        pauses briefly to let the renewal finish.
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
            f"{self._holding} has only {left:.1f} s left, but you asked for {seconds(need):g} s: ask "
            f"for less time, or check {limit}"
        )

    def lost(self, timeout: Duration | None = None) -> bool:
        """Waits until this grant is lost or released.

        You can use this method in place of a sleep, so that your loop wakes up as soon as the grant is lost.

        Returns:
            `True` if the grant was lost or released, or `False` if `timeout` elapsed first.
        """
        if not self._holding.loss():
            wait = seconds(timeout)
            _bridge.run(Job(happens(self._holding.over, wait), wait, lambda: False))
        return self._holding.is_ended or self._holding.loss() is not None

    @_bridge.runs_in_caller
    def release(self) -> None:
        """Releases this grant so that another client can acquire it.

        If the cluster doesn't respond within 3 seconds, this method returns and the client keeps trying in
        the background. Releasing a grant a second time does nothing.

        Afterward, the grant no longer fences your writes, even if it was lost.
        """
        self._leave_scope()
        return self._release()

    def _release(self) -> None:
        if not (self._holding.is_inherited or self._holding.is_ended):
            try:
                self._call(self._grants.release(self._holding))
            except BaseException:
                self._grants.abandon(self._holding)
                raise

    def __enter__(self: G) -> G:
        if self._interruption:
            raise RuntimeError(
                f"{self._holding} was already used in a `with` block: acquire it again for each block"
            )
        self._interruption = _bridge.Interruption(self._holding)
        if self._holding.is_ended or self._holding.loss():
            self._interruption.end(None)
            self.release()
            raise self._lost()
        self._enter_block()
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

    def _expect(self: G) -> G:
        """Puts the caller under this grant from the moment that it is acquired."""
        if self._holding.slot.kind != "membership":
            reference = weakref.ref(self)
            self._awaited = GrantScope(self._link, self._holding, lambda: reference() is not None)
            self._awaited.enter()
        return self

    def _enter_block(self) -> None:
        if scope := self._expect()._awaited:
            scope.is_block = True
            scope.begin()

    def _leave_scope(self) -> None:
        leave_guards(lambda guard: guard.holding is self._holding)

    def _disarm(self, error: BaseException | None) -> bool:
        self._leave_scope()
        return self._interruption is not None and self._interruption.end(error)

    def _leave(self, error: BaseException | None) -> None:
        self.release()
        if error is None and self._holding.loss():
            raise self._lost()

    def _lost(self) -> Lost:
        return Lost(f"lost {self._holding}: {self._holding.loss() or 'it was already released'}")

    def _call(self, job: Job[T]) -> T:
        with TimedCall(ROUTES[self._holding.slot.kind]):
            return _bridge.run(job)

    def _acquire(self, timeout: Duration | None) -> bool:
        # A wait for another holder or for a task would hide the cluster's latency, so don't measure it.
        run = _bridge.run if seconds(timeout) else self._call
        try:
            is_acquired = run(self._grants.acquire(self._holding, seconds(timeout)))
            if is_acquired and self._awaited:
                self._awaited.begin()
            return is_acquired
        except BaseException:
            # The grant may have arrived at the same moment as the exception, so release it.
            self._grants.abandon(self._holding)
            raise


class Guard(Grant):
    """A `Grant` that has a fencing token: an exclusive lock, a leadership, a shard or a task in progress.

    A holder can stall and then continue writing after another client has taken over. The cluster rejects such
    late writes from the code that runs under the guard, as described in `Grant`. Elsewhere, pass the guard to
    the `fenced` method of a map, value or counter. For data outside Atomix, use `token`.
    """

    @property
    def token(self) -> int:
        """The fencing token, a number that is higher for each new holder.

        To protect a store outside Atomix, send the token with each request. Your store must record the
        highest token it has seen and reject lower ones. For tasks, it must do so separately for each task
        ID, because attempts at different tasks run concurrently with different tokens.
        """
        return int(self._holding.grant["token"])


class Claim(Generic[G]):
    """A reusable way to acquire a lock, permits, leadership or group membership.

    Use a claim as a context manager. Entering the block waits as `acquire` does and provides the resulting
    `Grant`, and leaving the block releases it. See `Grant` for what happens if the grant is lost while the
    block is running.

    Threads and asyncio tasks can share a claim, because each block acquires a separate grant. For the same
    reason, a claim isn't reentrant: if you enter a lock that you already hold, you wait for yourself.
    """

    def __init__(self, make: Callable[[], G], timeout: Duration | None) -> None:
        self._make = make
        self._timeout = seconds(timeout)
        self._blocks: Blocks[G] = Blocks()

    @_bridge.runs_in_caller
    def acquire(self, *, timeout: Duration | None = None) -> G:
        """Waits until the grant is acquired, and returns it.

        You must release the grant, either by calling its `release` method or by using it as a context
        manager. Until then, it fences the caller's writes, as described in `Grant`.

        Args:
            timeout: How long to wait. Defaults to the timeout that the claim or its handle was created with.
                If neither timeout is set, the wait is unlimited.

        Raises:
            NotAcquired: The timeout elapsed while another holder had the grant.
            Unavailable: The timeout elapsed while the cluster wasn't responding. This error can come up to 3
                seconds after the timeout. It comes immediately if the cluster was just restored, and the
                timeout would elapse before the cluster grants anything again.
        """
        wait = self._timeout if timeout is None else seconds(timeout)
        return self._wait_for(self._make()._expect(), wait)

    def _wait_for(self, grant: G, wait: float) -> G:
        if not grant._acquire(wait):
            raise NotAcquired(
                f"timed out after {wait:g} s waiting for {grant._holding}, which is still held", "held"
            )
        return grant

    @_bridge.runs_in_caller
    def try_acquire(self) -> G | None:
        """Acquires and returns the grant if it is available right now, or returns `None` otherwise.

        You must release a returned grant, either by calling its `release` method or by using it as a context
        manager.

        This method doesn't wait for the current holder, but it does need a response from the cluster. During
        an outage, it can take as long as the client's `timeout` and then raise `Unavailable`.
        """
        return self._try(self._make()._expect())

    def _try(self, grant: G) -> G | None:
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
            f"{guard!r} has no fencing token: pass the guard of a lock, a leadership or a task attempt"
        )
    return str(guard._holding.grant["fence"])


class Fenceable(Handle):
    """The base class of handles whose writes can be protected with a fencing token."""

    _guard: Guard | None = None

    def fenced(self: F, guard: Guard) -> F:
        """Returns a copy of this handle whose writes are protected by the fencing token of `guard`.

        Once the guard's lock, leadership or task has had a newer holder, writes through the returned handle
        raise `Fenced` and change nothing. This prevents a stalled process from overwriting its successor's
        work. Reads are never checked, and the original handle is unaffected.

        You only need this method in code that doesn't already run under the guard (see `Grant`), such as a
        thread that you passed the guard to.

        You should finish your writes before you release the guard. After the release, they may raise `Fenced`
        even if there is no newer holder.

        Raises:
            TypeError: `guard` has no fencing token. Read locks, permits and group memberships don't have one.
        """
        fence_of(guard)
        handle = copy.copy(self)
        handle._guard = guard
        return handle

    def _fence(self) -> dict[str, str]:
        return {FENCE: fence_of(self._guard)} if self._guard else {}
