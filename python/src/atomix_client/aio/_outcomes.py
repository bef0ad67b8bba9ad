"""Waiting for a task, and following its status."""

from typing import Any

from .._codec import V, ValueType
from .._core.grants import POLL_TIME
from .._core.job import STALLED, Job
from .._core.request import Poll
from .._core.task_feed import TaskFeed
from .._errors import Unavailable
from .._records import Outcome
from .._task_records import TaskHistory, TaskStatus, history_of, status_of
from .._time import Duration, now, seconds
from . import _bridge
from ._handle import Handle
from ._watch import Watch


class Following(Handle):
    """The methods of `TaskQueue` that tell you what has become of a task."""

    async def wait(self, id: int, timeout: Duration | None = None) -> Outcome | None:
        """Waits for the task with the given `id` to finish, and returns its `Outcome`.

        The task must have been submitted with `keep_outcome=True`. The queue keeps the outcome for at least
        ten minutes, so you can also call this method after the task has finished.

        Returns:
            The outcome, or `None` if `timeout` elapsed first. By default, the wait is unlimited.

        Raises:
            NotDone: The queue isn't keeping an outcome for this task, or the cluster didn't respond in time.
        """
        found = await self._await_outcome("outcome", id, timeout)
        return None if found is None else found["outcome"]

    async def result(self, id: int, type: ValueType[V] = None, timeout: Duration | None = None) -> V:
        """Waits for the task with the given `id` to finish, and returns its handler's result as `type`.

        The queue only keeps the result if the task was submitted with `keep_result`, or if the queue has the
        setting `keep_results`. By default, the wait is unlimited.

        Raises:
            NoResult: The task is dead or was removed, or its result wasn't kept or couldn't be stored.
            NotDone: The queue doesn't know the task, or the cluster didn't respond in time.
            TimeoutError: The task didn't finish within `timeout`. It remains in the queue.
        """
        found = await self._await_outcome("status", id, timeout)
        if found is None:
            raise TimeoutError(f"task {id} of {self.path} didn't finish within {seconds(timeout):g} s")
        return status_of(found, self.path).result(type)

    async def status(self, id: int) -> TaskStatus | None:
        """Returns the state, progress and outcome of a task, or `None` if the queue doesn't know it.

        A task that has left the queue only has a status if its outcome or result is kept, or if it published
        progress.
        """
        found = await self._find("tasks/status", id=id)
        return status_of(found, self.path) if found else None

    def follow(self, id: int) -> Watch[TaskStatus]:
        """Returns a `Watch` that yields a task's current status and each change, and ends with its outcome.

        Changes in quick succession may arrive as one. Submit the task with `keep_outcome` or `keep_result`,
        or the watch raises `NotDone` if the task finishes without having published progress.
        """
        route = f"tasks/events{self.path}"
        return Watch(
            self._link, lambda it: TaskFeed(it, route, {"id": id}), lambda it: status_of(it, self.path)
        )

    async def history(self, id: int) -> TaskHistory | None:
        """Returns the steps and errors of a task, or `None` if it isn't in the queue."""
        found = await self._find("tasks/history", id=id)
        return history_of(found) if found else None

    async def _await_outcome(self, route: str, id: int, timeout: Duration | None) -> Any:
        """Returns the first response that has the task's outcome, or `None` if `timeout` elapses first."""
        until = now() + seconds(timeout)
        deadline = until + self._link.local.transport.overtime(seconds(timeout))
        while True:
            request = Poll("GET", f"tasks/{route}{self.path}", {"id": id}, wait=POLL_TIME, until=until)
            sending = self._link.local.transport.send(request, deadline)
            reply = await _bridge.run(Job(sending, deadline - now(), lambda: Unavailable(STALLED)))
            if reply.data["outcome"] != "pending":
                return reply.data
            if now() >= until:
                return None
            rest = self._link.local.transport.slots.rest(request, until)
            await _bridge.run(Job(rest, until - now(), lambda: None))
