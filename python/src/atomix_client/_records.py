"""The plain results and options of both faces."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeAlias

from ._codec import K, V
from ._time import Duration, milliseconds

Outcome: TypeAlias = Literal["done", "dead", "removed"]
"""The end of a task. A removed one was cancelled, or discarded when it was dead."""


@dataclass(frozen=True)
class Versioned(Generic[V]):
    """A value with the version of the write that has set it."""

    value: V
    version: int


@dataclass(frozen=True)
class Change(Generic[K, V]):
    """A change of one entry. A removal has no `value`, and an addition no `old`."""

    kind: Literal["added", "updated", "removed"]
    key: K
    value: V | None
    old: V | None


@dataclass(frozen=True)
class Contender:
    """A session that holds a lock or permits, or waits for them."""

    session: int
    token: int | None
    is_revoked: bool


@dataclass(frozen=True)
class Leader(Generic[V]):
    """The leader of an election. A later leader has a greater `token`."""

    session: int
    token: int
    data: V | None


@dataclass(frozen=True)
class Member(Generic[V]):
    """A member of a group. Only a persistent member is listed after its death."""

    id: str
    is_alive: bool
    data: V | None


@dataclass(frozen=True)
class Submitted:
    """The id of a new task, or of the task that already has its key."""

    id: int
    is_new: bool


@dataclass(frozen=True)
class Task(Generic[V]):
    """A task in its queue. `error` is that of its last failed attempt."""

    id: int
    data: V
    state: Literal["waiting", "in-hand", "dead"]
    attempts: int
    priority: int
    key: str | None
    group: str | None
    headers: Mapping[str, str]
    error: str | None


@dataclass(frozen=True)
class TaskCounts:
    """The numbers of a queue's tasks."""

    due: int
    delayed: int
    in_hand: int
    dead: int
    is_paused: bool


@dataclass(frozen=True, kw_only=True)
class QueueSettings:
    """The settings of a task queue. A limit of `None` does not apply."""

    attempts: int | None = None
    """Attempts after which a task is dead."""
    patience: Duration | None = None
    """Timeout after which another worker may get the task, unless its handler extends it."""
    time_limit: Duration | None = None
    """Timeout after which an attempt fails, also if it was extended."""
    backoff: tuple[Duration, Duration] = (0.25, 300)
    """First and longest wait after a failed attempt."""
    capacity: int | None = None
    """Maximum number of tasks, including dead ones."""
    rate_limit: tuple[int, Duration] | None = None
    """Maximum number of attempts that begin within a period."""


class Retry(Exception):
    """Raised by a handler: the attempt has failed, and the next one is due `after` this time."""

    def __init__(
        self, reason: str = "the handler asks for a retry", *, after: Duration | None = None
    ) -> None:
        super().__init__(reason)
        self._after_ms = milliseconds(after)


class Dead(Exception):
    """Raised by a handler: the task gets no further attempt until it is revived."""


class Deferred(Generic[V]):
    """The result of an effect in a transaction."""

    def __init__(self, results: list[Any], position: int, parse: Callable[[Any], V]) -> None:
        self._results = results
        self._position = position
        self._parse = parse

    def get(self) -> V:
        """Returns the result, after the commit."""
        if not self._results:
            raise RuntimeError("the result exists only after the transaction has committed")
        return self._parse(self._results[self._position])
