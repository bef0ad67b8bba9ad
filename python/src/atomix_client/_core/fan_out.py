"""Lets a handler that submits many tasks wait for space in a full queue.

Without the wait, the handler would fail partway through. Its next attempt would then repeat the first
submissions, fill the queue again, and fail at the same point.
"""

from collections.abc import Callable

from .scopes import Scope, current


class HandlerScope(Scope):
    """The run of a task's handler. `path` is the task's queue."""

    def __init__(self, path: str, is_open: Callable[[], bool], is_stopping: Callable[[], bool]) -> None:
        super().__init__(is_open)
        self.path = path
        self.is_stopping = is_stopping
        self.has_submitted = False

    def _is_current(self) -> bool:
        # Include the asyncio tasks that the handler starts, because it may submit with `asyncio.gather`.
        return self.is_open()


def note_submission() -> None:
    for handler in current(HandlerScope):
        handler.has_submitted = True


def may_wait_for(path: str) -> bool:
    """Returns whether the caller should wait for space in the queue at `path`."""
    handlers = current(HandlerScope)
    # The handler's own queue may have no space until the handler finishes.
    is_unsafe = any(handler.path == path or handler.is_stopping() for handler in handlers)
    return any(handler.has_submitted for handler in handlers) and not is_unsafe
