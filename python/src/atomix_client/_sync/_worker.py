# Generated from aio/_worker.py by tools/generate.py. Don't edit.
"""Runs a handler for each task of a queue."""

import inspect
import math
from asyncio import CancelledError
from collections.abc import Callable
from typing import Generic

from .._codec import V
from .._core.guarding import GrantScope, obstacle_to_taking
from .._core.hanging import HangDetector
from .._core.link import Link
from .._core.loop import log, post
from .._core.postponements import Postponements
from .._core.scopes import contained
from .._errors import Lost, NotDone
from .._records import Dead, Postpone, Retry
from .._task_records import WITHHELD, TaskHistory, history_of
from .._time import Duration, now, seconds
from . import _bridge
from ._attempt import Attempt
from ._handle import find_guards

_GENERATOR = "the handler is a generator function, so calling it wouldn't run its code: remove its `yield`"
_PASSING = ("full", "unreadable")
"""Error codes for which taking a task may succeed later, so the worker retries instead of stopping."""


class Worker(Generic[V]):
    """A loop that takes tasks from a task queue and calls your handler for each one.

    Create a worker with `TaskQueue.worker`, start it with `run`, and shut it down with `stop`.

    A worker takes a task only when it has capacity to run the handler. It keeps running through failovers and
    outages, and opens a new session if its session expires.

    A task that crashes its process also fails the other tasks that were running there. If a task was in
    progress during two crashes in a row, it is suspected of causing them. A client that receives such a task
    gets no other from that queue until the attempt has ended, or for at most 30 seconds. This needs Atomix
    0.3.0 or later.
    """

    def __init__(
        self,
        link: Link,
        path: str,
        make: Callable[[], Attempt[V]],
        handler: Callable[[Attempt[V]], object],
        concurrency: int,
        grace: Duration | None,
        undo: Callable[[Attempt[V], TaskHistory], object] | None,
    ) -> None:
        for function in (handler,) if undo is None else (handler, undo):
            _bridge.check_function(function)
            if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
                raise TypeError(_GENERATOR)
        if not isinstance(concurrency, int) or concurrency < 1:
            raise ValueError(f"`concurrency` is {concurrency!r}, but must be an integer of at least 1")
        self._link = link
        self._path = path
        self._guards: list[GrantScope] = []
        self._make = make
        self._handler = handler
        self._undo = undo
        self._concurrency = concurrency
        self._grace = seconds(grace)
        self._attempts: set[Attempt[V]] = set()
        self._hangs = HangDetector()
        self._postponements = Postponements()
        self._is_stopping = False
        self._has_announced_stop = False
        self._deadline = math.inf
        self._error: BaseException | None = None

    def run(self) -> None:
        """Processes tasks until `stop` is called, and then waits for the running handlers.

        If the worker has a `grace` period, the wait ends when that period elapses. See `TaskQueue.work` for
        what happens to unfinished tasks.

        If you call this method under a lock, permit or leadership, that guard also fences the handlers. When
        it is lost, the worker stops and the running handlers lose their tasks, as at the end of the `grace`
        period.

        Raises:
            Lost: A guard that the worker runs under was lost.
            AtomixError: Taking a task failed with an error that retrying can't fix, such as `Denied`.
            RuntimeError: The worker can't take more tasks because all of its handlers are hung, far beyond
                the queue's `time_limit` or `patience`. You should restart the process. If the queue has
                neither setting, hung handlers aren't detected.
        """
        self._guards = find_guards(self._link)
        self._check_guards()
        lanes = _bridge.Lanes(self._concurrency, self._serve)
        try:
            while now() < self._deadline and not lanes.join(0.2):
                self._check_guards()
                self._announce_stop()
                self._check_handlers()
        finally:
            self.stop()
            for attempt in self._attempts.copy():
                attempt._holding.lose("its worker has stopped")
            lanes.unwind()
        if self._error:
            raise self._error

    def stop(self) -> None:
        """Tells the worker to stop taking tasks, so that `run` returns once the handlers finish.

        This method returns immediately, and you can call it from any thread. It starts the worker's `grace`
        period, and running handlers see `Attempt.is_stopping` become `True`.
        """
        self._deadline = min(self._deadline, now() + self._grace)
        self._is_stopping = True
        post(self._end_waits)

    def _check_guards(self) -> None:
        if loss := obstacle_to_taking(self._guards, self._path):
            self._error = self._error or loss
            self.stop()
            for attempt in self._attempts.copy():
                if attempt._has_begun:
                    attempt._holding.lose("its worker lost the guard that it runs under")

    def _announce_stop(self) -> None:
        attempts = list(self._attempts)
        # Wait until no request for a task is left, because a later one would undo the announcement.
        if (
            self._is_stopping
            and not self._has_announced_stop
            and attempts
            and all(it._has_begun for it in attempts)
        ):
            self._has_announced_stop = True
            attempts[0]._grants.announce_stop([it._holding for it in attempts])

    def _check_handlers(self) -> None:
        attempts = list(self._attempts)
        if not attempts or (len(attempts) < self._concurrency and not self._is_stopping):
            return
        inquiry = self._hangs.observe(attempts[0]._connection.transport, {it._holding for it in attempts})
        if inquiry and (verdict := _bridge.run(inquiry)):
            log.error("%s", verdict)
            raise self._error or RuntimeError(verdict)

    def _end_waits(self) -> None:
        # This runs on the I/O thread, so a task can't arrive between checking for one and canceling the wait.
        for attempt in self._attempts.copy():
            attempt.is_stopping = True
            if not attempt._holding.grant:
                attempt._grants.abandon(attempt._holding)

    def _serve(self) -> None:
        try:
            while not self._is_stopping:
                attempt = self._make()
                self._attempts.add(attempt)
                if self._take(attempt):
                    # A guard that one handler fails to release must not fence the next handler.
                    with contained():
                        self._handle(attempt)
                self._attempts.discard(attempt)
                if attempt._holding.is_inherited:
                    return
        except BaseException as error:
            # If a handler forked and this is the child, just exit. The worker belongs to the parent.
            if not attempt._holding.is_inherited:
                if not self._is_stopping:
                    # Log the error, because an application that runs the worker in the background may never
                    # check its result.
                    log.error("the worker for %s is stopping because of an error: %r", attempt.path, error)
                self._error = self._error or error
                self.stop()

    def _take(self, attempt: Attempt[V]) -> bool:
        try:
            return not self._is_stopping and attempt._acquire(None)
        except NotDone as error:
            if error.code not in _PASSING:
                raise
            log.warning("the worker for %s couldn't take a task and will retry: %s", attempt.path, error)
        _bridge.sleep(1)
        return False

    def _handle(self, attempt: Attempt[V]) -> None:
        self._check_guards()
        if self._is_stopping:
            attempt.release()
            return
        attempt._start_measuring()
        try:
            with attempt:
                # Decode the payload first, so that an undecodable task fails before the handler has any side
                # effects.
                _ = attempt.data
                self._call(attempt)
        except Postpone as postponement:
            log.debug("task %d at %s was postponed: %s", attempt.id, attempt.path, postponement)
        except Exception as error:
            is_unexpected = not isinstance(error, Retry | Dead | Lost)
            log.warning(
                "attempt %d of task %d at %s: %r",
                attempt.number,
                attempt.id,
                attempt.path,
                error,
                exc_info=is_unexpected,
            )
        self._postponements.note(attempt.path, attempt.id, attempt._is_postponed_for_space)

    def _call(self, attempt: Attempt[V]) -> None:
        attempt._begin()
        try:
            undo = self._undo if attempt._holding.grant.get("is_undo") else None
            if undo:
                history = history_of(attempt._queue._get("tasks/history", id=attempt.id))
            result: object = undo(attempt, history) if undo else self._handler(attempt)
            if inspect.isgenerator(result) or inspect.isasyncgen(result):
                raise TypeError(_GENERATOR)
            result = _bridge.result_of(result)
            if result is not None and not undo:
                attempt._result = result if attempt._holding.grant.get("keeps_result", True) else WITHHELD
        except Exception:
            # If the worker's own guard caused the failure, the task must not use up an attempt.
            self._check_guards()
            raise
        except (SystemExit, CancelledError) as error:
            if attempt._holding.loss():
                raise
            # When an event loop shuts down, it also cancels `run`. Yield so that `run` can stop the worker
            # before we check for that.
            _bridge.sleep(0)
            if self._is_stopping:
                raise
            if isinstance(error, SystemExit):
                self._error = error
                self.stop()
            # Count this as a failed attempt. Otherwise, the task would be retried indefinitely, and could
            # stop one worker after another.
            raise RuntimeError(f"the handler raised {error!r}") from error
