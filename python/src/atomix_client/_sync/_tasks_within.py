# Generated from aio/_tasks_within.py by tools/generate.py. Don't edit.
"""A task queue's operations in transactions."""

from collections.abc import Mapping
from typing import Generic

from .._codec import Codec, V
from .._measuring import Submission
from .._records import Deferred, Submitted
from .._time import Duration, milliseconds
from ._handle import Handle
from ._task_options import task_options
from ._transaction import Transaction, Within, timed


class TaskQueueWithin(Within, Generic[V]):
    """A handle that submits and cancels tasks as part of a transaction. Get one with `TaskQueue.within`."""

    def __init__(self, transaction: Transaction, handle: Handle, codec: Codec[V]) -> None:
        super().__init__(transaction, handle)
        self._codec = codec

    def submit(
        self,
        task: V,
        *,
        delay: Duration | None = None,
        priority: int = 0,
        key: str | None = None,
        rerun: bool = False,
        group: str | None = None,
        headers: Mapping[str, str] | None = None,
        keep_result: Duration | None = None,
    ) -> Deferred[Submitted]:
        """Adds a task to the queue when the transaction commits.

        See `TaskQueue.submit` for the meaning of the arguments.

        Returns:
            A `Deferred` that provides the `Submitted` result after the commit.
        """
        fields = timed("delay", milliseconds(delay or None)) | task_options(
            priority, key, rerun, group, headers
        )
        fields |= timed("keep_result", milliseconds(keep_result))
        fields["value"] = self._codec.encode(task)
        with Submission(self._path, headers) as submission:
            result = self._defer(
                "tasks submit", lambda row: Submitted(int(row["id"]), row["added"]), **fields
            )
            if submission.is_traced:
                self._transaction._add_trace(submission.headers)
        return result

    def cancel(self, id: int) -> Deferred[bool]:
        """Removes the waiting task with the given `id` when the transaction commits.

        Returns:
            A `Deferred` that tells you after the commit whether a task was removed.
        """
        return self._defer("tasks cancel", lambda row: bool(row["removed"]), id=id)

    def cancel_by_key(self, key: str) -> Deferred[bool]:
        """Removes the waiting task with the deduplication key `key` when the transaction commits.

        Returns:
            A `Deferred` that tells you after the commit whether a task was removed.
        """
        return self._defer("tasks cancel", lambda row: bool(row["removed"]), key=key)

    def abort(self, id: int) -> Deferred[bool]:
        """Like `cancel`, but also stops a task that is in progress, as `TaskQueue.abort` does."""
        return self._defer("tasks abort", lambda row: bool(row["removed"]), id=id)

    def abort_by_key(self, key: str) -> Deferred[bool]:
        """Like `abort`, for the task with the deduplication key `key`."""
        return self._defer("tasks abort", lambda row: bool(row["removed"]), key=key)

    def discard(self, id: int) -> Deferred[bool]:
        """Like `cancel`, but deletes a dead task, as `TaskQueue.discard` does."""
        return self._defer("tasks discard", lambda row: bool(row["removed"]), id=id)
