"""Tracks the `with` blocks that the calling code is inside, because they restrict its writes.

A block applies only to the thread or asyncio task that entered it. A context variable alone would also reach
the tasks that the block starts. The thread alone would also reach unrelated requests, because a web framework
may enter a block in a pool thread and then give that thread other work.
"""

import asyncio
import os
from collections.abc import Callable
from contextvars import ContextVar
from typing import TypeVar

from . import native

S = TypeVar("S", bound="Scope")

_thread_id: Callable[[], int] = native.original("_thread", "get_ident")
_scopes: ContextVar[tuple["Scope", ...]] = ContextVar("atomix_scopes", default=())


def _task() -> object:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


class Scope:
    """A block that lasts while `is_open` returns `True`, so that any thread can end it."""

    def __init__(self, is_open: Callable[[], bool]) -> None:
        self.is_open = is_open
        self._thread = (os.getpid(), _thread_id())
        self._task = _task()

    def enter(self) -> None:
        _scopes.set((*(scope for scope in _scopes.get() if scope.is_open()), self))

    def _is_current(self) -> bool:
        # A block outside of any task also contains the tasks of an event loop that it runs.
        is_own = self._thread == (os.getpid(), _thread_id()) and self._task in (None, _task())
        return is_own and self.is_open()


def current(kind: type[S]) -> list[S]:
    """Returns the caller's open blocks of one kind, innermost first."""
    return [scope for scope in reversed(_scopes.get()) if isinstance(scope, kind) and scope._is_current()]
