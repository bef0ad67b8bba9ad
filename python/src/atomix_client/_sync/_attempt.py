# Generated from aio/_attempt.py by tools/generate.py. Don't edit.
"""A single run of a task, and the ways to report its result."""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any, Generic

from .._codec import Codec, R, V, ValueType, codec_of, decoded
from .._core.fan_out import HandlerScope
from .._core.holding import Holding
from .._core.loop import log
from .._core.protection import check_outside_transaction
from .._core.request import NO_BODY
from .._encoding import plain
from .._errors import AtomixError, NotDone
from .._failure import describe
from .._measuring import AttemptMeter
from .._records import Dead, Postpone, Retry, Sleeping
from .._task_records import result_fields
from .._time import Duration, milliseconds, now, seconds
from . import _bridge, _steps
from ._grant import Guard
from ._handle import Handle
from ._steps import Step
from ._transaction import Transaction, Within

_POSTPONEMENT = 5.0


def _is_shortage(error: BaseException) -> bool:
    """Returns whether the error was caused by a full quota, disk or queue in the cluster."""
    if isinstance(error, Retry | Dead):
        return False
    return any(isinstance(it, NotDone) and it._is_shortage for it in (error, error.__cause__))


def _is_sleep(error: BaseException | None) -> bool:
    """Returns whether the error is `Sleeping`, or a group of exceptions that contains it."""
    if isinstance(error, Exception):
        return False
    return isinstance(error, Sleeping) or any(map(_is_sleep, getattr(error, "exceptions", ())))


class Attempt(Guard, Generic[V]):
    """One run of a task, which a worker passes to your handler.

    The task's payload is in `data`. An attempt is also a `Guard`, so it fences your handler's writes, and you
    can call `check` between the steps of a long task. An attempt that outlasts the queue's `patience` can
    still write and report its result, unless another worker has taken the task.

    A worker reports the result of each attempt for you. If you got the attempt from `TaskQueue.take`, you
    must call `done`, `fail`, `postpone` or `release`, or use the attempt as a context manager. The context
    manager completes the task at the end of the block, or fails the attempt if the block raises an exception.

    Some failures aren't the task's fault: the worker can't decode the payload, or the handler fails because
    an Atomix quota, disk or queue is full. If this happens on the task's last attempt, the worker returns the
    task to the queue after up to 5 seconds instead of letting it become dead.

    A queue that allows only one attempt must never run a handler twice. On such a queue, a task becomes dead
    if its handler fails for any reason.

    If your application uses OpenTelemetry, each attempt has a span that starts a new trace and links to the
    submitter's span. It is the current span inside a handler, or inside the attempt's `with` block.
    """

    def __init__(self, queue: Handle, codec: Codec[V], undoes: bool = False) -> None:
        super().__init__(queue._link, Holding("task", queue.path, {"undo": undoes or None}))
        self._queue = queue
        self._codec = codec
        self._meter = AttemptMeter(queue.path)
        self._has_begun = False
        self._scope: HandlerScope | None = None
        self._is_postponed_for_space = False
        self._result: object = None
        """What the worker's handler returned."""
        self._sleep_ms: int | None = None
        """How long the task still has to sleep, once `sleep` has stopped the handler."""
        self.is_stopping = False
        """Whether the worker is shutting down and waiting for this handler to finish.

        A long-running handler can check this flag to save its progress and call `release`.
        """

    @cached_property
    def data(self) -> V:
        """The payload that was submitted, converted to the type of the queue's handle.

        Raises:
            Undecodable: The payload doesn't fit that type. A worker checks this before it calls your handler.
        """
        return decoded(self._codec, self._holding.grant.get("data"), self.path)

    @property
    def id(self) -> int:
        """The ID of the task, which is the same for all of its attempts."""
        return int(self._holding.grant["task"])

    @property
    def number(self) -> int:
        """The number of this attempt, starting at 1 for the task's first run."""
        return int(self._holding.grant["attempt"])

    @property
    def is_last(self) -> bool:
        """Whether this is the task's last attempt, so that failing it makes the task dead."""
        return bool(self._holding.grant["is_last_attempt"])

    @property
    def key(self) -> str | None:
        """The deduplication key that the task was submitted with, if any."""
        return self._holding.grant.get("key")

    @property
    def group(self) -> str | None:
        """The task group that the task belongs to, if any."""
        return self._holding.grant.get("group")

    @property
    def headers(self) -> Mapping[str, str]:
        """The metadata that was submitted with the task, such as a trace context."""
        return dict(self._holding.grant.get("headers", {}))

    def step(self, name: str, work: Callable[[Step], object], type: ValueType[R] = None) -> R:
        """Runs `work` and stores its output, or returns the output that an earlier attempt stored.

        A retried handler starts from the top, and skips the steps that have finished. The code between steps
        runs again, and doesn't have to be deterministic. If the worker fails before the output is stored,
        `work` runs again, so it should pass `Step.key` to the service that it calls. To apply writes to
        Atomix exactly once, commit them together with the output, through `Step.within`.

        Args:
            name: Identifies the step in all attempts. An attempt can use each name once, so add a counter to
                it in a loop.
            work: A function that receives a `Step` and returns the output, of up to 256 KiB.
            type: The type of the output. Without one, you get the output as JSON data, even on the first run.

        Raises:
            Dead: The output can't be encoded or stored, or the task has too many steps. Let this error fail
                the task, because a retry would only repeat the work.
            Lost: You no longer own the task.
            NotDone: This attempt has already used `name`, an undo handler used the name of a main handler's
                step, or the cluster doesn't support steps yet.
            Undecodable: The stored output doesn't fit `type`. The work doesn't run again.
        """
        return _steps.run(self, name, work, codec_of(type))

    def sleep(self, name: str, duration: Duration) -> None:
        """Waits until `duration` after this step first began, without occupying the worker or an attempt.

        If the time hasn't passed yet, this method stops the handler by raising `Sleeping`. The handler later
        runs again from the top, and this method then returns, so the work before it belongs in steps. A
        sleeping task keeps its key and its place in its group, and `TaskQueue.run_now` wakes it early.

        If you got the attempt from `TaskQueue.take`, call this method inside the attempt's `with` block. See
        `step` for `name` and the errors.
        """
        found = _steps.begin(self, name, milliseconds(seconds(duration)))
        if found["state"] == "sleeping":
            self._sleep_ms = found["delay_ms"]
            self._check_awake()

    def progress(self, value: object) -> None:
        """Publishes a value of up to 4 KiB, which clients read with `TaskQueue.status` or `TaskQueue.follow`.

        Raises:
            Lost: You no longer own the task.
        """
        _steps.send(self, "progress", plain(value))

    def extend(self, by: Duration) -> None:
        """Extends the visibility timeout, so that you keep the task for the duration `by` from now.

        You only need this method if the queue has a visibility timeout (`QueueSettings.patience`). It can't
        extend an attempt beyond the queue's `time_limit`.

        Raises:
            Lost: You no longer own the task.
            ValueError: `by` is zero.
        """
        if seconds(by) == 0:
            raise ValueError("`by` must be more than zero: to give the task up, call `release` or `fail`")
        query = {"grant": self._holding.grant["grant"], "by_ms": milliseconds(by)}
        sent = now()
        self._call(self._grants.amend(self._holding, "POST", "tasks/extend", query))
        if self._scope:
            self._scope.note_extension(sent, seconds(by))

    def done(self, result: object = None) -> None:
        """Completes the task, which removes it from the queue.

        The queue keeps `result` if the submitter or the queue's settings ask for that. A result that can't be
        converted to JSON or stored is dropped, and the task is still complete.

        Suppose that you tried to complete the task in a transaction, and the commit raised `Unknown`. In that
        case, this method releases the task instead. If the transaction did commit, releasing has no effect.
        Otherwise, it prevents a late commit, and the task runs again. (On a queue that allows only one
        attempt, the task becomes dead instead.)

        Raises:
            Lost: You no longer own the task, so the queue didn't accept the result.
            Unknown: The cluster didn't confirm the result within the client's `timeout`. The client keeps
                sending the result in the background.
        """
        check_outside_transaction(self._link, "this completion of a task")
        self._leave_scope()
        if self._holding.is_completing:
            # If the transaction committed, the release has no effect. Otherwise, it prevents a late commit.
            self._give_back("canceled")
        elif self._sleep_ms is not None:
            with self._meter.reporting("postponed"):
                self._call(self._grants.report(self._holding, "postpone", delay_ms=self._sleep_ms))
        else:
            with self._meter.reporting("done"):
                self._call(self._grants.report(self._holding, "done", result_fields(result) or NO_BODY))

    def fail(self, error: Exception | str) -> None:
        """Reports that this attempt failed.

        The queue retries the task after its backoff. If this was the last attempt, the task becomes dead
        instead.

        Args:
            error: The exception or message to record with the task. Pass a `Retry` to choose the delay before
                the next attempt, or a `Dead` to fail the task permanently. For any other exception, the
                record also says where it was raised.

        Raises:
            Lost: You no longer own the task, so the queue didn't accept the result.
            Unknown: The cluster didn't confirm the result within the client's `timeout`. The client keeps
                sending the result in the background.
        """
        self._leave_scope()
        if isinstance(error, Postpone):
            reason = {"reason": describe(error)}
            with self._meter.reporting("postponed"):
                self._call(self._grants.report(self._holding, "postpone", reason, delay_ms=error._after_ms))
            return
        body: dict[str, Any] = {"error": describe(error)}
        if isinstance(error, Dead):
            body["retry"] = False
        elif isinstance(error, Retry):
            body["retry_after_ms"] = error._after_ms
        with self._meter.reporting("failed" if self._has_begun else "unreadable"):
            self._call(self._grants.report(self._holding, "fail", body))

    def postpone(self, delay: Duration, reason: str = "the handler postponed the task") -> None:
        """Ends this attempt, and runs the task again after `delay` without using up an attempt.

        A handler can raise `Postpone` instead. The queue records `reason` as the task's error.

        Raises:
            NotDone: The server is too old to postpone a task. The client releases the task instead, at its
                next session renewal. The other errors are the same as for `fail`.
        """
        self.fail(Postpone(reason, after=delay))

    @_bridge.runs_in_caller
    def release(self) -> None:
        """Returns the task to the queue without using up an attempt.

        The task can run again immediately, even if the queue allows only one attempt.
        """
        if not (self._holding.is_ended or self._holding.loss()):
            self._holding.is_spent = False
        self._leave_scope()
        return self._give_back("canceled")

    def within(self, transaction: Transaction) -> "AttemptWithin":
        """Returns a handle that can complete this task as part of `transaction`."""
        return AttemptWithin(transaction, self)

    def __enter__(self) -> "Attempt[V]":
        super().__enter__()
        self._meter.enter()
        return self

    def __exit__(  # type: ignore[override]
        self, kind: object, error: BaseException | None, traceback: object
    ) -> bool | None:
        is_asleep = self._sleep_ms is not None and _is_sleep(error)
        try:
            super().__exit__(kind, None if is_asleep else error, traceback)
        finally:
            if not self._holding.is_inherited:
                self._meter.leave()
        return is_asleep

    def _check_awake(self) -> None:
        if self._sleep_ms is not None:
            raise Sleeping(f"task {self.id} of {self.path} is sleeping")

    def _give_back(self, result: str) -> None:
        if not self._holding.is_inherited:
            self._meter.finish("lost" if self._holding.loss() and self._holding.reason else result)
        self._release()

    def _leave(self, error: BaseException | None) -> None:
        if self._holding.is_ended:
            return
        if error is None:
            self.done(self._result)
        elif self._holding.loss() or not isinstance(error, Exception):
            self._give_back("canceled")
        elif self._is_spared(error):
            self._is_postponed_for_space = self._has_begun
            # A 0.2.0 gateway can't postpone a task, and a released task is due immediately, so hold on to the
            # task for a while before releasing it.
            self._holding.return_delay = min(_POSTPONEMENT, self.valid_for / 2)
            self._give_back("postponed" if self._has_begun else "unreadable")
        else:
            try:
                self.fail(error)
            except AtomixError as obstacle:
                log.warning("couldn't record the failure of task %d at %s: %s", self.id, self.path, obstacle)

    def _note_commit(self) -> None:
        """Records that a transaction completed the task."""
        self._grants.completed(self._holding)
        self._meter.finish("done")

    def _start_measuring(self) -> None:
        self._meter.start(self._holding.grant)

    def _begin(self) -> None:
        """Records that the task is being handed to the application's code."""
        self._has_begun = True
        holding = self._holding
        self._scope = HandlerScope(
            self._queue._link,
            self.path,
            lambda: not (holding.is_ended or holding.loss()),
            lambda: self.is_stopping,
        )
        self._scope.enter()
        self._holding.is_spent = self.is_last and self.number == 1

    def _is_spared(self, error: BaseException) -> bool:
        """Returns whether to release the task so that a failure that isn't its fault doesn't make it dead."""
        return self.is_last and not self._holding.is_spent and (not self._has_begun or _is_shortage(error))


class AttemptWithin(Within):
    """A handle that completes a task as part of a transaction. Get one with `Attempt.within`."""

    def __init__(self, transaction: Transaction, attempt: Attempt[Any]) -> None:
        super().__init__(transaction, attempt._queue)
        self._attempt = attempt

    def done(self, result: object = None) -> None:
        """Completes the task when the transaction commits. See `Attempt.done` for `result`.

        If you no longer own the task, the commit raises `Lost` and changes nothing. The transaction's writes
        therefore take effect exactly once for this task, even if its handler runs several times.
        """
        if self._attempt._holding.is_inherited:
            raise self._attempt._lost()
        self._do("tasks done", token=self._attempt.token, **result_fields(result))
        self._transaction._attempts.append(self._attempt)
