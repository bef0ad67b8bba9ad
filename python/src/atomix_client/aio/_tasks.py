"""Task queues."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, Generic, Literal

from .._codec import Codec, V
from .._core.grants import POLL_TIME
from .._core.job import STALLED, Job
from .._core.link import Link
from .._core.request import Poll, Request
from .._errors import NotDone, ResultLost, Unavailable
from .._records import Deferred, Outcome, QueueSettings, Submitted, Task, TaskCounts
from .._signals import at_sigterm
from .._time import Duration, milliseconds, now, seconds
from . import _bridge
from ._attempt import Attempt
from ._handle import Handle, is_ok, nothing, write
from ._transaction import Transaction, Within, timed
from ._worker import Worker


def _options(
    priority: int, key: str | None, rerun: bool, group: str | None, headers: Mapping[str, str] | None
) -> dict[str, Any]:
    if key == "" or group == "":
        raise ValueError("the `key` or `group` of a task is empty: give a text, or None")
    names = {name: str(text) for name, text in (("key", key), ("group", group)) if text is not None}
    options = {"priority": priority, "rerun": rerun, "headers": dict(headers or {})}
    return {name: value for name, value in options.items() if value} | names


class TaskQueue(Handle, Generic[V]):
    """Tasks with retries. Each is done at least once, or is dead, and has one valid owner at a time."""

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    async def submit(
        self,
        task: V,
        *,
        delay: Duration | None = None,
        priority: int = 0,
        key: str | None = None,
        rerun: bool = False,
        group: str | None = None,
        headers: Mapping[str, str] | None = None,
        keep_outcome: bool = False,
    ) -> Submitted:
        """Adds a task.

        Args:
            task: What the handler gets as `attempt.data`.
            delay: Time before a worker can get it.
            priority: From -128 to 127. Of the tasks that are due, the highest comes first.
            key: The task is not added while another one with this key waits or is in progress.
            rerun: If a worker has the task with this key, this one runs afterwards all the same.
            group: The tasks of a group run one at a time, in the order of their submission.
            headers: Texts for the handler, such as a trace context.
            keep_outcome: Lets any client `wait` for the task. It needs a finished upgrade to 0.1.5.
        """
        query = {"delay_ms": milliseconds(delay), **_options(priority, key, rerun, group, headers)}
        query["keep_outcome"] = keep_outcome or None
        request = Request("POST", f"tasks/submit{self.path}", query, self._codec.encode(task))
        try:
            return await write(
                self._link, request, lambda reply: Submitted(reply.data["id"], reply.data["is_new"])
            )
        except NotDone as error:
            if error.code == "malformed" and "unknown field `keep_outcome`" in str(error):
                advice = "the task is not submitted: waiting for an outcome needs servers of 0.1.5"
                raise NotDone(advice, "needs-upgrade") from error
            raise

    async def submit_and_wait(
        self,
        task: V,
        *,
        timeout: Duration | None = None,
        delay: Duration | None = None,
        priority: int = 0,
        key: str | None = None,
        rerun: bool = False,
        group: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Outcome:
        """Adds a task as `submit` does, and waits for its outcome, or for that of the task with its `key`.

        Raises:
            TimeoutError: The task has not ended within `timeout` after its submission. It stays in the queue.
            ResultLost: The task is submitted, but the wait has failed, as after a deletion of the queue.
        """
        limit = seconds(timeout)
        submitted = await self.submit(
            task,
            delay=delay,
            priority=priority,
            key=key,
            rerun=rerun,
            group=group,
            headers=headers,
            keep_outcome=True,
        )
        name = f"task {submitted.id} of {self.path}"
        try:
            outcome = await self.wait(submitted.id, limit)
        except NotDone as error:
            raise ResultLost(
                f"{name} is submitted, but its outcome is missing: {error}", error.code
            ) from error
        if outcome is None:
            raise TimeoutError(f"{name} has not ended within {limit:g} s, and stays in the queue")
        return outcome

    async def wait(self, id: int, timeout: Duration | None = None) -> Outcome | None:
        """Waits for a task that was submitted with `keep_outcome`. Returns `None` after `timeout`.

        The queue keeps an outcome for at least ten minutes. Without one, this raises `NotDone`.
        """
        until = now() + seconds(timeout)
        deadline = until + self._link.local.transport.overtime(seconds(timeout))
        while True:
            request = Poll("GET", f"tasks/outcome{self.path}", {"id": id}, wait=POLL_TIME, until=until)
            sending = self._link.local.transport.send(request, deadline)
            reply = await _bridge.run(Job(sending, deadline - now(), lambda: Unavailable(STALLED)))
            outcome: Outcome | Literal["pending"] = reply.data["outcome"]
            if outcome != "pending":
                return outcome
            if now() >= until:
                return None

    async def work(
        self,
        handler: Callable[[Attempt[V]], Awaitable[object]],
        *,
        concurrency: int = 1,
        grace: Duration | None = None,
    ) -> None:
        """Runs a handler for each task until SIGTERM, and then waits for the handlers, at most for `grace`.

        A handler that returns has done its task. One that raises has failed: see `Retry` and `Dead`.
        """
        worker = self.worker(handler, concurrency=concurrency, grace=grace)
        with at_sigterm(worker.stop):
            await worker.run()

    def worker(
        self,
        handler: Callable[[Attempt[V]], Awaitable[object]],
        *,
        concurrency: int = 1,
        grace: Duration | None = None,
    ) -> Worker[V]:
        """Returns the worker of `work` without its signal handler, for a program that stops it itself."""
        return Worker(lambda: Attempt(self, self._codec), handler, concurrency, grace)

    async def take(self, timeout: Duration | None = None) -> Attempt[V] | None:
        """Waits for one task, which the caller must end. Returns `None` if none was due in time."""
        attempt = Attempt(self, self._codec)
        if not await attempt._acquire(timeout):
            return None
        attempt._begin()
        return attempt

    async def get(self, id: int) -> Task[V] | None:
        """Returns a task, unless it is done."""
        found = await self._find("tasks/task", id=id)
        return self._task(found) if found else None

    async def get_by_key(self, key: str) -> Task[V] | None:
        """Returns the task with this key that waits or is in progress."""
        found = await self._find("tasks/task", key=key)
        return self._task(found) if found else None

    async def list(self, state: Literal["waiting", "in-hand", "dead"]) -> AsyncIterator[Task[V]]:
        """Yields the tasks in one state, page by page."""
        position = None
        while True:
            page = await self._get("tasks/list", state=state, page=position)
            for found in page["tasks"]:
                yield self._task(found)
            if (position := page.get("next")) is None:
                return

    async def counts(self) -> TaskCounts:
        """Counts the tasks by what they wait for."""
        found = await self._get("tasks/counts")
        return TaskCounts(found["due"], found["delayed"], found["in_hand"], found["dead"], found["paused"])

    async def cancel(self, id: int) -> bool:
        """Removes a task that waits. Returns whether there was one."""
        return await self._manage("cancel", id=id)

    async def cancel_by_key(self, key: str) -> bool:
        """Removes the waiting task with this key. Returns whether there was one."""
        return await self._manage("cancel", key=key)

    async def revive(self, id: int) -> bool:
        """Gives a dead task its attempts again. Returns `False` if there is none, or its key is taken."""
        return await self._manage("revive", id=id)

    async def discard(self, id: int) -> bool:
        """Removes a dead task. Returns whether there was one."""
        return await self._manage("discard", id=id)

    async def pause(self) -> None:
        """Hands out no further task. Attempts in progress go on, and clients can submit."""
        await write(self._link, Request("POST", f"tasks/pause{self.path}"), nothing)

    async def resume(self) -> None:
        """Ends a pause."""
        await write(self._link, Request("POST", f"tasks/resume{self.path}"), nothing)

    async def configure(self, settings: QueueSettings) -> None:
        """Replaces all settings, also while the queue is in use."""
        rate = settings.rate_limit
        body = {
            "attempts": settings.attempts,
            "patience_ms": milliseconds(settings.patience),
            "time_limit_ms": milliseconds(settings.time_limit),
            "backoff_first_ms": milliseconds(settings.backoff[0]),
            "backoff_longest_ms": milliseconds(settings.backoff[1]),
            "capacity": settings.capacity,
            "rate_limit": rate and {"tasks": rate[0], "period_ms": milliseconds(rate[1])},
        }
        await write(self._link, Request("PUT", f"tasks/settings{self.path}", body=body), nothing)

    async def settings(self) -> QueueSettings:
        """Returns the settings, with durations in seconds."""
        found = await self._get("tasks/settings")
        times = {name: it / 1000 for name, it in found.items() if name.endswith("_ms") and it is not None}
        rate = found.get("rate_limit")
        return QueueSettings(
            attempts=found.get("attempts"),
            patience=times.get("patience_ms"),
            time_limit=times.get("time_limit_ms"),
            backoff=(times["backoff_first_ms"], times["backoff_longest_ms"]),
            capacity=found.get("capacity"),
            rate_limit=rate and (rate["tasks"], rate["period_ms"] / 1000),
        )

    def within(self, transaction: Transaction) -> "TaskQueueWithin[V]":
        """Joins a transaction."""
        return TaskQueueWithin(transaction, self)

    async def _manage(self, action: str, **query: object) -> bool:
        return await write(
            self._link, Request("POST", f"tasks/{action}{self.path}", query, accept=("not-found",)), is_ok
        )

    def _task(self, found: Any) -> Task[V]:
        names = ("id", "state", "attempts", "priority", "key", "group", "headers", "error")
        return Task(data=self._codec.decode(found["data"]), **{name: found.get(name) for name in names})


class TaskQueueWithin(Within, Generic[V]):
    """A task queue in a transaction."""

    def __init__(self, transaction: Transaction, handle: TaskQueue[V]) -> None:
        super().__init__(transaction, handle)
        self._codec = handle._codec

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
    ) -> Deferred[Submitted]:
        """Adds a task at the commit, with the options of `TaskQueue.submit`."""
        fields = timed("delay", delay or None) | _options(priority, key, rerun, group, headers)
        return self._defer(
            "tasks submit",
            lambda row: Submitted(row["id"], row["added"]),
            value=self._codec.encode(task),
            **fields,
        )

    def cancel(self, id: int) -> Deferred[bool]:
        """Removes a waiting task at the commit. The result tells whether there was one."""
        return self._defer("tasks cancel", lambda row: bool(row["removed"]), id=id)

    def cancel_by_key(self, key: str) -> Deferred[bool]:
        """Removes the waiting task with this key at the commit."""
        return self._defer("tasks cancel", lambda row: bool(row["removed"]), key=key)
