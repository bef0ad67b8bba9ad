"""Lets a handler that submits many tasks wait for space in a full queue.

Without the wait, the handler would fail partway through. Its next attempt would then repeat the first
submissions, fill the queue again, and fail at the same point.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from .._time import now
from .link import Link
from .scopes import Scope, current

USABLE_SHARE = 0.75
"""The part of an attempt's timeout after which it stops waiting. The rest lets it report the full queue."""


class HandlerScope(Scope):
    """The run of a task's handler. `link` and `path` lead to the task's queue."""

    def __init__(
        self, link: Link, path: str, is_open: Callable[[], bool], is_stopping: Callable[[], bool]
    ) -> None:
        super().__init__(is_open)
        self.link = link
        self.path = path
        self.is_stopping = is_stopping
        self.has_submitted = False
        self.pending: set[object] = set()
        """The submissions that have no result yet. Each of them may already have added a task."""
        self._began = now()
        self._extended_until = 0.0

    def note_extension(self, sent: float, by: float) -> None:
        self._extended_until = max(self._extended_until, sent + USABLE_SHARE * by)

    def wait_ends(self, time_limit: float | None, patience: float | None) -> float:
        """Returns when the handler must stop waiting, given the settings of its own queue."""
        by_limit, by_patience = (
            math.inf if it is None else self._began + USABLE_SHARE * it for it in (time_limit, patience)
        )
        return min(by_limit, max(by_patience, self._extended_until))


def note_submission() -> None:
    for handler in current(HandlerScope):
        handler.has_submitted = True


@contextmanager
def submitting() -> Iterator[list[HandlerScope]]:
    """Counts a submission as pending for the handlers that the caller is in, and yields those handlers."""
    handlers, submission = current(HandlerScope), object()
    for handler in handlers:
        handler.pending.add(submission)
    try:
        yield handlers
    finally:
        for handler in handlers:
            handler.pending.discard(submission)


def may_wait_for(path: str) -> bool:
    """Returns whether the caller's pending submission should wait for space in the queue at `path`."""
    handlers = current(HandlerScope)
    # The handler's own queue may have no space until the handler finishes.
    is_unsafe = any(handler.path == path or handler.is_stopping() for handler in handlers)
    # Concurrent submissions use separate connections, so one that started later may have taken the space.
    return any(handler.has_submitted or len(handler.pending) > 1 for handler in handlers) and not is_unsafe
