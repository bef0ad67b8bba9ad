"""A task's status, steps and result, and their JSON forms."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from ._codec import V, ValueType, codec_of, decoded
from ._encoding import plain
from ._errors import NoResult
from ._records import Outcome
from ._tagged import serialize

MAX_JSON_BYTES = 1_000_000
"""A larger result or output wouldn't fit in the queue, and a proxy might reject its request."""
WITHHELD = object()
"""Stands for a handler's return value that nobody asked for, which therefore never leaves the process."""
_MISSING = {
    "not-kept": "its result wasn't kept: submit it with `keep_result`, or set the queue's `keep_results`",
    "too-large": "its result was too large to store",
    "unencodable": "its result couldn't be converted to JSON",
    "no-room": "there was no space to store its result",
}


@dataclass(frozen=True)
class UndoStatus:
    """How far the undo handler has got with a task."""

    is_done: bool
    """Whether the task has been undone."""
    attempts: int
    """The number of attempts that the undo handler has made."""
    error: str | None
    """The error of the undo handler's most recent failed attempt, if any."""


@dataclass(frozen=True)
class TaskStatus:
    """The state, progress and outcome of a task, as returned by `TaskQueue.status` and `TaskQueue.follow`."""

    id: int
    """The ID of the task."""
    state: Literal["waiting", "in-hand", "dead"] | None
    """Whether the task is waiting, in progress (`"in-hand"`) or dead, or `None` if it has left the queue."""
    outcome: Outcome | None
    """How the task finished, or `None` if it hasn't yet."""
    attempts: int
    """The number of attempts so far, including one that is in progress."""
    error: str | None
    """The error of the most recent failed attempt, if any."""
    progress: Any = field(repr=False)
    """The latest value that a handler passed to `Attempt.progress`, as JSON data, or `None`."""
    undo: UndoStatus | None
    """The state of its undoing, or `None` if it needs none or has left the queue without a kept result."""
    _path: str = field(repr=False)
    _found: Mapping[str, Any] = field(repr=False)

    def result(self, type: ValueType[V] = None) -> V:
        """Returns the value that the task's handler returned, converted to `type`.

        Raises:
            NoResult: The task isn't done, or the queue doesn't have its result.
            Undecodable: The result doesn't fit `type`.
        """
        name = f"task {self.id} of {self._path}"
        if "result" in self._found:
            return decoded(codec_of(type), self._found["result"], f"the result of {name}")
        if self.outcome == "done":
            error = NoResult(f"{name} is done, but {_MISSING.get(self._found['no_result'], 'has no result')}")
        elif self.outcome == "dead":
            error = NoResult(f"{name} is dead: {self.error}")
        else:
            error = NoResult(f"{name} {'was removed' if self.outcome else 'is still unfinished'}")
        error.status = self
        raise error


@dataclass(frozen=True)
class StepInfo:
    """A step that a task has begun."""

    name: str
    """The name of the step."""
    key: str
    """The idempotency key that the step's work received as `Step.key`."""
    is_sleep: bool
    """Whether the step is a call of `Attempt.sleep`."""
    is_finished: bool
    """Whether the step's output is stored. If it isn't, the step's work may or may not have taken effect."""
    _output: Any = field(repr=False)


@dataclass(frozen=True)
class TaskHistory:
    """What has happened to a task, which tells an undo handler what to undo."""

    outcome: Outcome | None
    """`"dead"` or `"removed"` in an undo handler, and `None` for a task that is waiting or in progress."""
    errors: list[str]
    """The task's last five errors, oldest first."""
    steps: Mapping[str, StepInfo]
    """The steps that the main handler has begun, by name and in order, even if they didn't finish."""
    undo_steps: Mapping[str, StepInfo]
    """The steps of the undo handler. They are listed separately, so that a retry doesn't undo them too."""

    @property
    def unfinished(self) -> list[StepInfo]:
        """The steps whose work began, but has no stored output. Sleeps aren't included."""
        return [step for step in self.steps.values() if not (step.is_finished or step.is_sleep)]

    def output(self, name: str, type: ValueType[V] = None) -> V | None:
        """Returns the output of the step `name`, converted to `type`, or `None` if the step didn't finish.

        Raises:
            Undecodable: The output doesn't fit `type`.
        """
        step = self.steps.get(name) or self.undo_steps.get(name)
        if step is None or step.is_sleep or not step.is_finished:
            return None
        return decoded(codec_of(type), step._output, f"the output of step {name!r}")


def status_of(found: Any, path: str) -> TaskStatus:
    undo = found["undo"] and UndoStatus(*(found["undo"][name] for name in ("done", "attempts", "error")))
    state, attempts, error, progress = map(found.get, ("state", "attempts", "error", "progress"))
    return TaskStatus(int(found["id"]), state, _outcome(found), attempts, error, progress, undo, path, found)


def _steps_of(steps: Any) -> dict[str, StepInfo]:
    return {
        it["name"]: StepInfo(it["name"], it["key"], it["sleep"], it["finished"], it.get("output"))
        for it in steps
    }


def history_of(found: Any) -> TaskHistory:
    errors = [error["text"] or error["reason"] for error in found["errors"]]
    return TaskHistory(_outcome(found), errors, _steps_of(found["steps"]), _steps_of(found["undo_steps"]))


def _outcome(found: Any) -> Outcome | None:
    return None if found["outcome"] == "pending" else found["outcome"]


def result_fields(result: object) -> dict[str, Any]:
    """Returns the fields that report a handler's result. This never fails, or the task would run again."""
    if result is None:
        return {}
    if result is WITHHELD:
        return {"dropped": "not-kept"}
    try:
        fields = {"result": plain(result)}
        return fields if len(serialize(fields)[0]) <= MAX_JSON_BYTES else {"dropped": "too-large"}
    except Exception:
        return {"dropped": "unencodable"}


def without_result(effect: dict[str, Any], cause: str) -> dict[str, Any]:
    """Replaces the result in a transaction's operation with the reason for dropping it, if it has one."""
    if "result" not in effect:
        return effect
    return {name: value for name, value in effect.items() if name != "result"} | {"dropped": cause}
