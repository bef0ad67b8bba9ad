"""Task queues."""

from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping
from functools import partial
from typing import Any, Literal

from .._codec import Codec, R, V, ValueType, decoded
from .._core.fan_out import HandlerScope, may_wait_for, note_submission, submitting
from .._core.guarding import obstacle_to_taking
from .._core.link import Link
from .._core.request import Reply, Request
from .._errors import AtomixError, NotDone, ResultLost
from .._measuring import Submission
from .._records import Outcome, QueueSettings, Submitted, Task, TaskCounts
from .._signals import at_sigterm
from .._task_records import TaskHistory
from .._time import Duration, limit, milliseconds, moment, now, seconds
from . import _bridge
from ._attempt import Attempt
from ._handle import Handle, find_guards, is_ok, nothing, write
from ._outcomes import Following
from ._schedules import Scheduling
from ._task_options import task_options
from ._tasks_within import TaskQueueWithin
from ._transaction import Transaction
from ._worker import Worker


def _submitted(reply: Reply) -> Submitted:
    note_submission()
    return Submitted(int(reply.data["id"]), reply.data["is_new"])


class _WaitForSpace:
    """The backoff of one submission to the full queue at `path`."""

    def __init__(self, path: str, timeout: float) -> None:
        self._path = path
        self._deadline = now() + timeout
        self._pause = 0.05
        self._limits: dict[HandlerScope, list[float | None]] = {}

    async def pause(self, handlers: list[HandlerScope]) -> bool:
        """Sleeps until the next try, or returns `False` if the submission should give up."""
        if not may_wait_for(self._path):
            return False
        try:
            ends = [await self._end_for(handler) for handler in handlers if handler.is_open()]
        except AtomixError:
            # Without its queue's settings, we can't tell whether the attempt would time out.
            return False
        if now() + self._pause >= min([self._deadline, *ends]):
            return False
        await _bridge.sleep(self._pause)
        self._pause = min(2 * self._pause, 1)
        return True

    async def _end_for(self, handler: HandlerScope) -> float:
        if handler not in self._limits:
            found = await Handle(handler.link, handler.path)._get("tasks/settings")
            limits = found.get("time_limit_ms"), found.get("patience_ms")
            self._limits[handler] = [None if it is None else it / 1000 for it in limits]
        return handler.wait_ends(*self._limits[handler])


class TaskQueue(Scheduling[V], Following):
    """A handle to a task queue, which delivers background jobs to workers and retries those that fail.

    Get a handle with `Client.task_queue`. Producers add tasks with `submit`, and workers process them with
    `work`. The queue retries a task until a worker completes it or it becomes *dead*, which happens when the
    task uses up its attempts or fails permanently. By default, attempts are unlimited, so you should set a
    limit with `configure`.

    Only one worker owns a task at a time, but a task can run more than once. For example, a worker may crash
    after doing the work and before reporting it. You should therefore make your handler idempotent, or
    complete the task in a transaction with `Attempt.within`.
    """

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
        keep_result: Duration | None = None,
    ) -> Submitted:
        """Adds a task to the queue.

        If the queue is full, this method normally fails immediately. In a handler that has already submitted
        a task, it waits for space for up to the client's `timeout`, so that a retry doesn't have to repeat
        the earlier submissions. It never waits for the handler's own queue, or while the worker is stopping.
        Another submission of the handler counts even if it is still pending. The wait also ends after three
        quarters of the attempt's `time_limit` or `patience` (which `Attempt.extend` moves), so that the
        handler can report the full queue instead of timing out.

        Args:
            task: The payload, which the handler receives as `attempt.data`.
            delay: How long to wait before the task can run.
            priority: A number from -128 to 127. Among the tasks that are due, those with a higher priority
                run first.
            key: A deduplication key. The task isn't added if another task with this key is waiting or in
                progress.
            rerun: Whether to add the task even if a task with the same `key` is in progress. The new task
                runs after that one finishes. If a task with the key is still waiting, `rerun` replaces that
                task's payload instead of adding a task, and keeps the earlier due time and the higher
                priority.
            group: The name of a task group. By default, the tasks in a group run one at a time, in the order
                in which they were submitted.
            headers: Metadata for the handler. If your application uses OpenTelemetry, the client adds
                `traceparent` and `tracestate`, unless you set one of them or the task would get too large.
            keep_outcome: Whether to record the task's outcome, so that any client can `wait` for it.
            keep_result: How long to keep the handler's result after the task finishes, so that any client can
                get it with `result`.

        Returns:
            The ID of the task, and whether the task is new or a duplicate.

        Raises:
            NotDone: The task wasn't added, for example because the queue is full.
            ValueError: `key` or `group` is an empty string.
        """
        query = {"delay_ms": milliseconds(delay), **task_options(priority, key, rerun, group, headers)}
        query["keep_outcome"] = keep_outcome or None
        query["keep_result_ms"] = milliseconds(keep_result)
        data = self._codec.encode(task)
        with Submission(self.path, headers) as submission:
            traced = query | {"headers": submission.headers or None}
            try:
                submitted = await self._submit(traced, data)
            except NotDone as error:
                if not (error._is_too_large and submission.is_traced):
                    raise
                # Tracing must not make a submission fail.
                submitted = await self._submit(query, data)
            submission.note_id(submitted.id)
            return submitted

    async def _submit(self, query: dict[str, Any], data: Any) -> Submitted:
        wait = _WaitForSpace(self.path, self._link.settings.timeout)
        with submitting() as handlers:
            while True:
                try:
                    return await write(
                        self._link, Request("POST", f"tasks/submit{self.path}", query, data), _submitted
                    )
                except NotDone as error:
                    is_queue_full = error._is_shortage and error.code == "refused"
                    if not (is_queue_full and await wait.pause(handlers)):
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
        """Adds a task to the queue, waits for it to finish, and returns its `Outcome`.

        `timeout` limits the wait, starting from when the task was submitted. By default, the wait is
        unlimited. See `submit` for the other arguments. If the task is a duplicate of an existing task with
        the same `key`, this method waits for the existing task.

        To get the handler's return value, or the error of a dead task, use `submit_for_result` instead.

        Raises:
            TimeoutError: The task didn't finish within `timeout`. It remains in the queue.
            ResultLost: The task was submitted, but waiting for it failed, for example because the queue was
                deleted.
        """
        wait = seconds(timeout)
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
            outcome = await self.wait(submitted.id, wait)
        except NotDone as error:
            raise ResultLost(
                f"{name} was submitted, but its outcome couldn't be retrieved: {error}", error.code
            ) from error
        if outcome is None:
            raise TimeoutError(f"{name} didn't finish within {wait:g} s, and remains in the queue")
        return outcome

    async def submit_for_result(
        self,
        task: V,
        type: ValueType[R] = None,
        *,
        timeout: Duration | None = None,
        keep_result: Duration = 600,
        delay: Duration | None = None,
        priority: int = 0,
        key: str | None = None,
        rerun: bool = False,
        group: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> R:
        """Like `submit_and_wait`, but returns the result of the task's handler, converted to `type`.

        Raises:
            NoResult: The task is dead or was removed, or its result couldn't be stored. The error's `status`
                has the task's ID and its last error.
            TimeoutError: The task didn't finish within `timeout`. It remains in the queue.
            ResultLost: The task was submitted, but waiting for it failed.
        """
        wait = seconds(timeout)
        options: dict[str, Any] = {"key": key, "rerun": rerun, "group": group, "headers": headers}
        submitted = await self.submit(
            task, delay=delay, priority=priority, keep_result=keep_result, **options
        )
        try:
            return await self.result(submitted.id, type, wait)
        except NotDone as error:
            name = f"task {submitted.id} of {self.path}"
            raise ResultLost(
                f"{name} was submitted, but its result couldn't be retrieved: {error}", error.code
            ) from error

    async def work(
        self,
        handler: Callable[[Attempt[V]], Awaitable[object]],
        *,
        concurrency: int = 1,
        grace: Duration | None = None,
        undo: Callable[[Attempt[V], TaskHistory], Awaitable[object]] | None = None,
    ) -> None:
        """Calls `handler` for each task in the queue until the process receives SIGTERM.

        If the handler returns, the task is completed, and the return value is its result. The worker only
        sends that value to the cluster if the task has `keep_result` or the queue has `keep_results`.

        If the handler raises an exception, the attempt fails, and the queue retries the task if it has
        attempts left. Raise `Retry` to choose the delay, `Postpone` to run the task later without using up an
        attempt, or `Dead` to fail the task permanently. If the handler calls `sys.exit`, the attempt fails
        and the worker stops.

        On SIGTERM, the worker stops taking tasks, and this method returns once the running handlers finish.
        If the `grace` period elapses first, the unfinished tasks return to the queue without using up an
        attempt. (If the queue allows only one attempt, they become dead instead.) Ctrl-C ends the wait in the
        same way.

        With asyncio, handlers that outlast the grace period are canceled. A synchronous handler can't be
        interrupted, so its task returns to the queue only when the handler finishes or the client closes. A
        long-running synchronous handler should therefore call `Attempt.check` regularly.

        You must call this method from the main thread, because it installs a signal handler. To run a worker
        in another thread or to stop it yourself, use `worker`.

        Args:
            handler: The function that processes a task. It receives an `Attempt`. The synchronous client
                calls it in a thread, and the asyncio client runs it in an asyncio task.
            concurrency: The maximum number of tasks to process at the same time.
            grace: How long to wait for running handlers after SIGTERM. By default, the wait is unlimited.
            undo: A function that undoes the work of a task that will never finish. It receives an `Attempt`
                and the `TaskHistory`. From the worker's start, it runs at least once for every task that
                dies, and for every task that is canceled or aborted after beginning a step. Its own failures
                are retried without limit, and it can have steps with new names. Once it has started on a
                task, that task can't be revived.

        Raises:
            AtomixError: Taking a task failed with an error that retrying can't fix, such as `Denied`.
            Lost: The worker was started under a guard that is now lost (see `Worker.run`).
            RuntimeError: This isn't the main thread, or all handlers are hung (see `Worker.run`).
        """
        worker = self.worker(handler, concurrency=concurrency, grace=grace, undo=undo)
        with at_sigterm(worker.stop):
            await worker.run()

    def worker(
        self,
        handler: Callable[[Attempt[V]], Awaitable[object]],
        *,
        concurrency: int = 1,
        grace: Duration | None = None,
        undo: Callable[[Attempt[V], TaskHistory], Awaitable[object]] | None = None,
    ) -> Worker[V]:
        """Creates a `Worker` that you start with `Worker.run` and stop with `Worker.stop`.

        Use this method instead of `work` if your application manages its own shutdown. The arguments are the
        same, but the worker installs no signal handler, so it can run in any thread.
        """
        make = partial(Attempt, self, self._codec, undo is not None)
        return Worker(self._link, self.path, make, handler, concurrency, grace, undo)

    @_bridge.runs_in_caller
    def take(self, timeout: Duration | None = None) -> Coroutine[Any, Any, Attempt[V] | None]:
        """Waits for one task and returns its `Attempt`, for use in a custom worker loop.

        You must finish the attempt by calling `done`, `fail` or `release`, or by using it as a context
        manager. Until then, or until you take the queue's next task, the attempt fences your writes. If you
        hold several attempts at once, process each in its own `with` block.

        Args:
            timeout: How long to wait for a task. By default, the wait is unlimited.

        Returns:
            The attempt, or `None` if no task became available within `timeout`.

        Raises:
            Lost: The caller runs under a lost lock, permit or leadership, or a lost task of another queue.
        """
        return self._take(Attempt(self, self._codec)._expect(), timeout)

    async def _take(self, attempt: Attempt[V], timeout: Duration | None) -> Attempt[V] | None:
        guards = await find_guards(self._link)
        is_taken = not obstacle_to_taking(guards, self.path) and await attempt._acquire(timeout)
        if loss := obstacle_to_taking(guards, self.path):
            await attempt.release()
            raise loss
        if not is_taken:
            return None
        attempt._start_measuring()
        attempt._begin()
        return attempt

    async def get(self, id: int) -> Task[V] | None:
        """Returns the task with the given `id`, or `None` if it isn't in the queue.

        This method finds tasks that are waiting, in progress or dead. Completed tasks are removed from the
        queue.
        """
        found = await self._find("tasks/task", id=id)
        return self._task(found) if found else None

    async def get_by_key(self, key: str) -> Task[V] | None:
        """Returns the task with the deduplication key `key`, or `None` if there is no such task.

        This method finds tasks that are waiting or in progress. It doesn't find dead tasks.
        """
        found = await self._find("tasks/task", key=key)
        return self._task(found) if found else None

    async def list(self, state: Literal["waiting", "in-hand", "dead"]) -> AsyncIterator[Task[V]]:
        """Yields the tasks that are waiting, in progress (`"in-hand"`) or dead, depending on `state`.

        The tasks are fetched one page at a time, so the result isn't a snapshot of the queue.
        """
        position = None
        while True:
            page = await self._get("tasks/list", state=state, page=position)
            for found in page["tasks"]:
                yield self._task(found)
            if (position := page.get("next")) is None:
                return

    async def counts(self) -> TaskCounts:
        """Returns how many tasks are due, delayed, in progress and dead, and whether the queue is paused."""
        found = await self._get("tasks/counts")
        left = found.get("resumes_in_ms")
        resumes_in = None if left is None else left / 1000
        return TaskCounts(
            found["due"], found["delayed"], found["in_hand"], found["dead"], found["paused"], resumes_in
        )

    async def cancel(self, id: int) -> bool:
        """Removes the waiting task with the given `id`.

        Returns:
            `True` if the task was removed, or `False` if it is in progress, dead or not in the queue. To stop
                a task that is in progress, use `abort`.
        """
        return await self._manage("cancel", id=id)

    async def cancel_by_key(self, key: str) -> bool:
        """Removes the waiting task with the deduplication key `key`.

        Returns:
            `True` if a task was removed, or `False` if no waiting task has that key.
        """
        return await self._manage("cancel", key=key)

    async def cancel_group(self, group: str) -> int:
        """Removes all waiting tasks of `group`, and returns how many there were. Running tasks continue.

        If the client has to retry, the count leaves out the tasks that its first request removed.
        """
        request = Request("POST", f"tasks/cancel-group{self.path}", {"group": group})
        return await write(self._link, request, lambda reply: int(reply.data["canceled"]))

    async def abort(self, id: int) -> bool:
        """Cancels the task with the given `id`, even if it is in progress. The task isn't retried.

        A running handler loses the task, as it does at a time limit: an `async` handler is canceled, and
        `Attempt.check` raises `Lost`. Its worker normally finds out within a round trip, and the cluster
        rejects the handler's fenced writes and its result immediately.

        The next task with the same group or key starts once the handler has stopped, or when the attempt
        would have timed out. If the handler hangs, abort the task a second time, which lets the next task
        start immediately.

        Returns:
            `True` if the task was canceled, or `False` if it is dead or not in the queue.
        """
        return await self._manage("abort", id=id)

    async def abort_by_key(self, key: str) -> bool:
        """Cancels the task with the deduplication key `key` like `abort`. Returns whether it existed."""
        return await self._manage("abort", key=key)

    async def run_now(self, id: int) -> bool:
        """Ends the delay or backoff of the task with the given `id`. It keeps its place in its group.

        Returns:
            `True` if the task is now due, or `False` if it is in progress, dead or not in the queue.
        """
        return await self._manage("run-now", id=id)

    async def run_now_by_key(self, key: str) -> bool:
        """Makes the waiting task with the deduplication key `key` due, and returns whether there was one."""
        return await self._manage("run-now", key=key)

    async def revive(self, id: int) -> bool:
        """Queues the dead task with the given `id` again, with a fresh set of attempts.

        Returns:
            `True` if the task was revived. `False` if there is no such dead task, if its undo handler has
                started, or if another task now has its deduplication key.
        """
        return await self._manage("revive", id=id)

    async def discard(self, id: int) -> bool:
        """Deletes the dead task with the given `id` unless it needs undoing, and returns whether it did."""
        return await self._manage("discard", id=id)

    async def skip_undo(self, id: int) -> bool:
        """Gives up undoing the task with the given `id`, and returns whether it needed undoing."""
        return await self._manage("skip-undo", id=id)

    async def remove_undo_handler(self) -> bool:
        """Tells the queue that its workers no longer have an undo handler. Returns whether it had one."""
        return await write(
            self._link, Request("DELETE", f"tasks/undo-handler{self.path}", accept=("not-found",)), is_ok
        )

    async def pause(self) -> None:
        """Stops delivering tasks to all workers until `resume` is called.

        Attempts that already started continue, and producers can still submit tasks. You can pause a queue
        while a dependency of your handlers is down, so that tasks don't use up their attempts.
        """
        await write(self._link, Request("POST", f"tasks/pause{self.path}"), nothing)

    async def pause_for(self, duration: Duration) -> None:
        """Pauses the queue for at least `duration`, for example after a provider has responded with 429.

        The queue then resumes automatically, even if this process has crashed. This method never shortens or
        ends a longer pause.
        """
        request = Request("POST", f"tasks/pause{self.path}", {"for_ms": milliseconds(seconds(duration))})
        await write(self._link, request, nothing)

    async def resumes_in(self) -> float | None:
        """Returns the seconds until a pause from `pause_for` ends, or `None` if there is no such pause."""
        return (await self.counts()).resumes_in

    async def resume(self) -> None:
        """Resumes delivering tasks to workers after `pause` or `pause_for`."""
        await write(self._link, Request("POST", f"tasks/resume{self.path}"), nothing)

    async def configure(self, settings: QueueSettings) -> None:
        """Replaces all of the queue's settings, for every producer and worker.

        You can call this method while the queue is in use. Any field that you leave out of `settings` is
        reset to its default, except for `group_concurrency` and `keep_results`. To change a single field,
        start from the result of the `settings` method.

        Raises:
            ValueError: `patience` or `time_limit` is zero. For no limit, use `None`.
        """
        rate = settings.rate_limit
        body = {
            "attempts": settings.attempts,
            "patience_ms": limit("patience", settings.patience),
            "time_limit_ms": limit("time_limit", settings.time_limit),
            "backoff_first_ms": milliseconds(settings.backoff[0]),
            "backoff_longest_ms": milliseconds(settings.backoff[1]),
            "capacity": settings.capacity,
            "rate_limit": rate and {"tasks": rate[0], "period_ms": milliseconds(rate[1])},
        }
        # A 0.2.0 gateway rejects these fields even if they are null.
        newer = {
            "group_concurrency": settings.group_concurrency,
            "keep_results_ms": milliseconds(settings.keep_results),
        }
        body |= {name: value for name, value in newer.items() if value is not None}
        await write(self._link, Request("PUT", f"tasks/settings{self.path}", body=body), nothing)

    async def settings(self) -> QueueSettings:
        """Returns the queue's current settings, with all durations in seconds."""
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
            group_concurrency=found.get("group_concurrency"),
            keep_results=times.get("keep_results_ms"),
        )

    def within(self, transaction: Transaction) -> TaskQueueWithin[V]:
        """Returns a handle that submits and cancels this queue's tasks as part of `transaction`."""
        return TaskQueueWithin(transaction, self, self._codec)

    async def _manage(self, action: str, **query: object) -> bool:
        request = Request("POST", f"tasks/{action}{self.path}", query, accept=("not-found",))
        return await write(self._link, request, is_ok)

    def _task(self, found: Any) -> Task[V]:
        names = ("state", "attempts", "priority", "key", "group", "headers", "error")
        data = decoded(self._codec, found["data"], self.path)
        tick = moment(found.get("tick_ms"))
        return Task(int(found["id"]), data, tick=tick, **{name: found.get(name) for name in names})
