"""A task in the hands of a worker."""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Generic

from .._codec import Codec, V
from .._core.holding import Holding
from .._core.loop import log
from .._errors import AtomixError, NotDone
from .._records import Dead, Retry
from .._time import Duration, milliseconds
from . import _bridge
from ._grant import Guard
from ._handle import Handle
from ._transaction import Transaction, Within

_ERROR_CHARACTERS = 4096
_POSTPONEMENT = 5.0


def _is_shortage(error: BaseException) -> bool:
    """Returns whether a quota, a disk or a queue of the cluster is full."""
    return any(
        isinstance(it, NotDone) and (it.code == "full" or "not done: the queue is full" in str(it))
        for it in (error, error.__cause__)
    ) and not isinstance(error, Retry | Dead)


class Attempt(Guard, Generic[V]):
    """One run of a task.

    As a context manager, it reports the task as done at the end of the block, or as failed if that raises.
    """

    def __init__(self, queue: Handle, codec: Codec[V]) -> None:
        super().__init__(queue._link, Holding("task", queue.path))
        self._queue = queue
        self._codec = codec
        self._has_begun = False
        self.is_stopping = False
        """Whether the worker waits for this handler in order to stop."""

    @cached_property
    def data(self) -> V:
        """The task, as it was submitted."""
        return self._codec.decode(self._holding.grant.get("data"))

    @property
    def id(self) -> int:
        """The id of the task, which is the same in all attempts."""
        return int(self._holding.grant["task"])

    @property
    def number(self) -> int:
        """The number of this attempt, from 1."""
        return int(self._holding.grant["attempt"])

    @property
    def is_last(self) -> bool:
        """Whether the task is dead if this attempt fails."""
        return bool(self._holding.grant["is_last_attempt"])

    @property
    def key(self) -> str | None:
        """The key with which the task was submitted."""
        return self._holding.grant.get("key")

    @property
    def group(self) -> str | None:
        """The group of the task."""
        return self._holding.grant.get("group")

    @property
    def headers(self) -> Mapping[str, str]:
        """The headers of the task, such as a trace context."""
        return dict(self._holding.grant.get("headers", {}))

    async def extend(self, by: Duration) -> None:
        """Keeps the task for this time from now. Only a queue with a `patience` needs that."""
        query = {"grant": self._holding.grant["grant"], "by_ms": milliseconds(by)}
        await _bridge.run(self._grants.amend(self._holding, "POST", "tasks/extend", query))

    async def done(self) -> None:
        """Removes the task. Raises `Lost` if the result no longer counts.

        If a transaction with an unknown outcome has tried to complete the task, this releases it instead.
        """
        if self._holding.is_completing:
            # A release has no effect after a commit, and otherwise prevents one.
            await super().release()
        else:
            await _bridge.run(self._grants.report(self._holding, "done"))

    async def fail(self, error: Exception | str) -> None:
        """Ends the attempt as failed. The queue's backoff follows, unless the error is `Retry` or `Dead`."""
        text = str(error) if isinstance(error, str | Retry | Dead) else f"{type(error).__name__}: {error}"
        body: dict[str, Any] = {"error": text[:_ERROR_CHARACTERS].encode(errors="replace").decode()}
        if isinstance(error, Dead):
            body["retry"] = False
        elif isinstance(error, Retry):
            body["retry_after_ms"] = error._after_ms
        await _bridge.run(self._grants.report(self._holding, "fail", body))

    async def release(self) -> None:
        """Returns the task without using an attempt."""
        if not (self._holding.is_ended or self._holding.loss()):
            self._holding.is_spent = False
        await super().release()

    def within(self, transaction: Transaction) -> "AttemptWithin":
        """Joins a transaction."""
        return AttemptWithin(transaction, self)

    async def _leave(self, error: BaseException | None) -> None:
        if self._holding.is_ended:
            return
        if error is None:
            await self.done()
        elif self._holding.loss() or not isinstance(error, Exception):
            await super().release()
        elif self._is_spared(error):
            # The HTTP API can't postpone a task, and a released one is due at once.
            self._holding.return_delay = min(_POSTPONEMENT, self.valid_for / 2)
            await super().release()
        else:
            try:
                await self.fail(error)
            except AtomixError as obstacle:
                log.warning("the failure of task %d at %s is not recorded: %s", self.id, self.path, obstacle)

    def _begin(self) -> None:
        """Notes that the user's code gets the task."""
        self._has_begun = True
        self._holding.is_spent = self.is_last and self.number == 1

    def _is_spared(self, error: BaseException) -> bool:
        """Returns whether the task would die of a failure that is not its own."""
        return self.is_last and not self._holding.is_spent and (not self._has_begun or _is_shortage(error))


class AttemptWithin(Within):
    """An attempt in a transaction."""

    def __init__(self, transaction: Transaction, attempt: Attempt[Any]) -> None:
        super().__init__(transaction, attempt._queue)
        self._attempt = attempt

    def done(self) -> None:
        """Completes the task at the commit, so the transaction takes effect exactly once for this task."""
        if self._attempt._holding.is_inherited:
            raise self._attempt._lost()
        self._do("tasks done", token=self._attempt.token)
        self._transaction._attempts.append(self._attempt)
