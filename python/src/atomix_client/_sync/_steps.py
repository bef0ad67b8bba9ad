# Generated from aio/_steps.py by tools/generate.py. Don't edit.
"""Steps, which keep a retried task from repeating the work that it has finished."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._codec import Codec, V, decoded
from .._core.request import NO_BODY, Request
from .._errors import AtomixError
from .._records import Dead
from .._tagged import serialize
from .._task_records import MAX_JSON_BYTES
from . import _bridge
from ._handle import write
from ._transaction import Transaction, Within

if TYPE_CHECKING:
    from ._attempt import Attempt


class _AttemptRequest(Request):
    """A write of an attempt. The queue itself recognizes its retries, so it has no idempotency record."""

    takes_number = False


def send(attempt: "Attempt[Any]", route: str, body: Any = NO_BODY, **query: object) -> Any:
    """Sends a step's request or an attempt's progress, and returns the body of the response."""
    if attempt._holding.is_inherited:
        raise attempt._lost()
    method = "PUT" if route == "progress" else "POST"
    request = _AttemptRequest(method, f"tasks/{route}{attempt.path}", {"token": attempt.token, **query}, body)
    if route == "finish-step":
        # The cluster decides whether an output is too late, so that no finished work is repeated needlessly.
        request.completes = [attempt._holding]
    elif attempt._holding.is_ended or attempt._holding.loss():
        raise attempt._lost()
    return write(attempt._link, request, lambda reply: reply.data)


def begin(attempt: "Attempt[Any]", name: str, sleep_ms: int | None = None) -> Any:
    if not (isinstance(name, str) and name):
        raise ValueError("a step's name must be a nonempty string")
    attempt._check_awake()
    try:
        return send(attempt, "begin-step", name=name, sleep_ms=sleep_ms)
    except AtomixError as error:
        if error._is_permanent:
            raise Dead(f"step {name!r} can't begin: {error}") from error
        raise


def run(attempt: "Attempt[Any]", name: str, work: "Callable[[Step], object]", codec: Codec[V]) -> V:
    _bridge.check_function(work)
    found = begin(attempt, name)
    if found["state"] == "run":
        step = Step(attempt, name, found["key"], codec)
        try:
            found["output"] = step._finish(_bridge.result_of(work(step)))
        except Exception as error:
            # The work may have wrapped the error of its transaction in one of its own.
            for cause in (error, *(transaction._failure for transaction, _ in step._offered)):
                if isinstance(cause, AtomixError) and cause._is_permanent:
                    raise Dead(f"the output of step {name!r} can't be stored: {cause}") from error
            raise
    return decoded(codec, found["output"], f"the output of step {name!r}")


class Step:
    """A step that is running, which `Attempt.step` passes to your function."""

    def __init__(self, attempt: "Attempt[Any]", name: str, key: str, codec: Codec[Any]) -> None:
        self._attempt = attempt
        self._codec = codec
        self._offered: list[tuple[Transaction, Any]] = []
        """Each transaction that would store an output, along with that output."""
        self.name = name
        """The name of the step."""
        self.key = key
        """An idempotency key that is the same in every attempt, and different for every step and task.

        Pass it to the service that the step calls, because a step runs again if its output wasn't stored.
        """

    def within(self, transaction: Transaction) -> "StepWithin":
        """Returns a handle that can store this step's output as part of `transaction`."""
        return StepWithin(transaction, self)

    def _encode(self, output: object) -> Any:
        """Converts the output to data, or fails the task, because a retry would only repeat the work."""
        try:
            data = self._codec.encode(output)
            if len(serialize(data)[0]) <= MAX_JSON_BYTES:
                return data
            problem = "it is too large"
        except Exception as error:
            # Only our own messages are sure not to quote the value.
            is_own = isinstance(error, TypeError) and self._codec._kind is not None
            problem = str(error) if is_own else f"encoding it raised {type(error).__name__}"
        raise Dead(f"the output of step {self.name!r} can't be stored: {problem}")

    def _finish(self, output: object) -> Any:
        """Stores the output unless a transaction did, and returns the stored data."""
        for transaction, data in self._offered:
            if transaction._results:
                return data
        try:
            return (send(self._attempt, "finish-step", self._encode(output), name=self.name))["output"]
        except AtomixError as error:
            error._is_permanent |= error._is_too_large
            raise


class StepWithin(Within):
    """A handle that stores a step's output as part of a transaction. Get one with `Step.within`."""

    def __init__(self, transaction: Transaction, step: Step) -> None:
        super().__init__(transaction, step._attempt._queue)
        self._step = step

    def done(self, output: object) -> None:
        """Stores the step's output when the transaction commits.

        The transaction's writes then take effect exactly once for this step. If you no longer own the task,
        the commit raises `Lost` and changes nothing. After a commit, `Attempt.step` returns this output, and
        ignores the one that your function returns.
        """
        step = self._step
        if step._attempt._holding.is_inherited:
            raise step._attempt._lost()
        data = step._encode(output)
        self._do("tasks step", token=step._attempt.token, name=step.name, value=data)
        step._offered.append((self._transaction, data))
