"""The result and option types that the synchronous and asyncio APIs share."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Generic, Literal, TypeAlias

from ._codec import K, V
from ._time import Duration, milliseconds, seconds

Outcome: TypeAlias = Literal["done", "dead", "removed"]
"""How a task finished.

- `"done"`: A worker completed the task.
- `"dead"`: The task used up its attempts or failed permanently.
- `"removed"`: A client canceled or aborted the task, or discarded it after it became dead.
"""


@dataclass(frozen=True)
class Versioned(Generic[V]):
    """A stored value together with its version, as returned by `get_versioned`."""

    value: V
    """The stored value."""
    version: int
    """The version of the write that stored the value. You can pass it to `replace_if` or `remove_if`."""


@dataclass(frozen=True)
class Change(Generic[K, V]):
    """A change to one map entry, as reported by `Map.watch` and `Map.watch_key`."""

    kind: Literal["added", "updated", "removed"]
    """Whether the entry was added, updated or removed. Replacing an undecodable value counts as adding."""
    key: K
    """The key of the entry."""
    value: V | None
    """The value after the change, or `None` if the entry was removed."""
    old: V | None
    """The value before the change, or `None` if there was none that the handle's type can decode."""


@dataclass(frozen=True)
class SetChange(Generic[V]):
    """A change to a set or a multimap, as reported by `Set.watch` and `MultiMap.watch`."""

    kind: Literal["added", "removed"]
    """Whether the value was added or removed. Expiring and clearing both count as removing."""
    value: V
    """The set's value, or the multimap's `(key, value)` pair."""


@dataclass(frozen=True)
class Synced:
    """The marker with which a map watch that has `syncing=True` says that it has reported all entries.

    If you have applied every earlier `Change` to a copy that started empty, the copy now equals the watched
    part of the map as it was at one moment. The marker also arrives if there are no entries.
    """

    kind: Literal["synced"] = "synced"
    """Tells this marker apart from a `Change`."""


@dataclass(frozen=True)
class Decision:
    """A `RateLimiter`'s response to a call. It is true if the call is permitted."""

    is_permitted: bool
    """Whether the call may go ahead."""
    remaining: int
    """The number of permits that are left for the key."""
    retry_after: float
    """The seconds after which a rejected call succeeds, unless others take the permits. Zero if permitted."""
    full_after: float | None = field(default=None, compare=False)
    """The seconds until the bucket is full if no further calls arrive. A 0.2.0 server doesn't report it."""

    def __bool__(self) -> bool:
        return self.is_permitted


@dataclass(frozen=True)
class JointDecision:
    """The response to `RateLimiter.try_acquire_all`. It is true if the call is permitted."""

    is_permitted: bool
    """Whether the call took the permits of all limits. If not, it took none."""
    retry_after: float
    """The seconds until all limits have enough permits, unless others take them. Zero if permitted."""
    limits: tuple[Decision, ...]
    """The state of each limit, in order. After a rejection, each only says whether it had enough permits."""

    def __bool__(self) -> bool:
        return self.is_permitted


@dataclass(frozen=True)
class Contender:
    """A session that holds or is waiting for a lock or semaphore permits."""

    session: int
    """The ID of the session."""
    token: int | None
    """The holder's fencing token, or `None` if it has none, as with a read lock or a permit."""
    is_revoked: bool
    """Whether the lock or permits were revoked, but the holder hasn't released them yet."""


@dataclass(frozen=True)
class Leader(Generic[V]):
    """The elected leader of an `Election`."""

    session: int
    """The ID of the leader's session."""
    token: int
    """The fencing token of this leadership. Each new leader has a higher token than the previous one."""
    data: V | None
    """The data that the leader provided, such as its address, or `None` if it provided none."""


@dataclass(frozen=True)
class ShardOwner(Generic[V]):
    """The member that owns a shard, as reported by `Shards.owner_of`."""

    shard: int | str
    """The number or name of the shard."""
    member: str
    """The name of the member."""
    session: int
    """The ID of the member's session."""
    token: int
    """The fencing token of this ownership."""
    data: V | None
    """The data that the member provided, such as its address, or `None` if it provided none."""


@dataclass(frozen=True)
class Member(Generic[V]):
    """A member of a `Group`, as reported by `Group.members` and `Group.watch`."""

    id: str
    """The ID that identifies the member within its group."""
    is_alive: bool
    """Whether the member is alive.

    This is `False` only for a persistent member (one that joined with an `id`) whose session ended. Other
    members are removed from the group when their session ends.
    """
    data: V | None
    """The data that the member provided, such as its address, or `None` if it provided none."""


@dataclass(frozen=True)
class Submitted:
    """The result of submitting a task to a `TaskQueue`."""

    id: int
    """The ID of the new task, or of the existing task that has the same deduplication key."""
    is_new: bool
    """Whether a task was added. This is `False` if the submission was a duplicate of an existing task."""


@dataclass(frozen=True)
class Task(Generic[V]):
    """Information about a task in a `TaskQueue`, as returned by `get`, `get_by_key` and `list`."""

    id: int
    """The ID that the queue assigned to the task."""
    data: V
    """The payload that was submitted."""
    state: Literal["waiting", "in-hand", "dead"]
    """Whether the task is waiting, in progress (`"in-hand"`) or dead."""
    attempts: int
    """The number of attempts so far, including one that is in progress."""
    priority: int
    """The task's priority. Among the tasks that are due, those with a higher priority run first."""
    key: str | None
    """The deduplication key that the task was submitted with, if any."""
    group: str | None
    """The task group that the task belongs to, if any."""
    headers: Mapping[str, str]
    """The metadata that was submitted with the task, such as a trace context."""
    error: str | None
    """The error of the most recent failed attempt, if any.

    If a Python handler raised an exception other than `Retry` or `Dead`, the exception's type and message are
    followed by lines that say where it was raised.
    """
    tick: datetime | None = None
    """The time in UTC for which a schedule submitted the task, or `None` if no schedule did."""


@dataclass(frozen=True)
class ScheduleInfo:
    """A queue's record of one of its schedules, as returned by `TaskQueue.schedules`."""

    name: str
    """The name under which clients run the schedule."""
    times: str
    """When the schedule runs, such as `every 600s` or `30 2 * * * in Europe/Berlin`."""
    last_tick: datetime | None
    """The scheduled time in UTC of the last task that the schedule added, or `None` if it added none."""
    next_tick: datetime | None
    """The next scheduled time in UTC, if it is known. It only gets a task if a client runs the schedule."""


@dataclass(frozen=True)
class TaskCounts:
    """The number of tasks in each state, as returned by `TaskQueue.counts`."""

    due: int
    """The number of tasks that are waiting only for a worker, or for earlier tasks in their group."""
    delayed: int
    """The number of tasks that are waiting for their delay or backoff to elapse."""
    in_hand: int
    """The number of tasks in progress."""
    dead: int
    """The number of dead tasks, which used up their attempts or failed permanently."""
    is_paused: bool
    """Whether the queue is paused. See `TaskQueue.pause`."""
    resumes_in: float | None = None
    """The seconds until a pause from `TaskQueue.pause_for` ends, or `None` if there is no such pause."""


@dataclass(frozen=True, kw_only=True)
class QueueSettings:
    """The retry policy, timeouts and limits of a task queue.

    Apply the settings with `TaskQueue.configure`. Setting a limit to `None` disables that limit.
    """

    attempts: int | None = None
    """How many times a task may run before it becomes dead, including the first run.

    By default there is no limit, so a task that always fails is retried forever. With a limit of 1, a task
    runs at most once, unless you release, postpone or revive it.
    """
    patience: Duration | None = None
    """The visibility timeout: how long a worker can keep a task before the queue offers it again.

    When this timeout expires, the attempt counts as failed, but the slow handler's result is still accepted
    until the task is delivered again or becomes dead. A handler can ask for more time with `Attempt.extend`.
    """
    time_limit: Duration | None = None
    """How long an attempt may run before it fails. `Attempt.extend` can't extend this limit.

    An `async` handler is canceled at the limit. The worker measures it from the task's arrival, so after a
    slow delivery, the handler can briefly overlap with the next task of its group in another process.
    """
    backoff: tuple[Duration, Duration] = (0.25, 300)
    """The wait before the first retry of a failed task, and the longest wait between retries.

    The wait doubles with each failure until it reaches the second duration.
    """
    capacity: int | None = None
    """The maximum number of tasks in the queue, counting those that are waiting, in progress or dead."""
    rate_limit: tuple[int, Duration] | None = None
    """A pair `(count, period)` that lets all workers together start at most `count` attempts per `period`."""
    group_concurrency: int | None = None
    """How many tasks of one group may run at the same time, from 1 (the default) to 1,000.

    The oldest unfinished tasks of a group get these places, even while they are delayed, and can finish in
    any order. Lowering the number never stops a running task. `None` leaves this setting unchanged.
    """
    keep_results: Duration | None = None
    """How long the queue keeps the result of every task, zero by default. `None` leaves this unchanged."""


class Retry(Exception):
    """An exception that your task handler can raise to fail an attempt and choose when to retry.

    Like any other failure, `Retry` uses up an attempt. If that was the last attempt, the task becomes dead.

    Args:
        reason: The error message that the queue records for this attempt.
        after: How long the queue waits before the next attempt. By default, the queue's backoff applies.
    """

    def __init__(
        self, reason: str = "the handler asks for a retry", *, after: Duration | None = None
    ) -> None:
        super().__init__(reason)
        self._after_ms = milliseconds(after)


class Postpone(Retry):
    """An exception that your task handler can raise to run the task later, without using up an attempt.

    Use it when nothing is wrong with the task, but it is too early to run it. The task keeps its key, and
    later tasks in its group wait for it.

    Args:
        reason: The message that the queue records for this attempt.
        after: How long the queue waits before it runs the task again.
    """

    def __init__(self, reason: str = "the handler postponed the task", *, after: Duration) -> None:
        super().__init__(reason, after=seconds(after))


class Dead(Exception):
    """An exception that your task handler can raise to fail a task permanently.

    The task becomes dead even if it has attempts left, and runs again only if you call `TaskQueue.revive`.
    The queue records the exception's message as the task's error.
    """


class Sleeping(BaseException):
    """The exception with which `Attempt.sleep` stops a handler, so that its worker can postpone the task.

    It isn't a failure, so it doesn't derive from `Exception`. You shouldn't catch it.
    """


class Deferred(Generic[V]):
    """The result of a write in a transaction, which becomes available once the transaction commits."""

    def __init__(self, results: list[Any], position: int, parse: Callable[[Any], V]) -> None:
        self._results = results
        self._position = position
        self._parse = parse

    def get(self) -> V:
        """Returns the result of the write.

        Raises:
            RuntimeError: The transaction hasn't committed successfully.
        """
        if not self._results:
            raise RuntimeError("this result isn't available until the transaction has committed")
        return self._parse(self._results[self._position])
