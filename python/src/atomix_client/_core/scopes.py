"""Tracks the guards and blocks that the calling code runs under, because they restrict its writes.

Scopes are kept in a context variable, so the work that some code starts inherits that code's scopes. That
covers asyncio tasks, `asyncio.to_thread` and a worker's handlers. The I/O thread and forked processes inherit
nothing.
"""

import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TypeVar

S = TypeVar("S", bound="Scope")

_scopes: ContextVar[tuple["Scope", ...]] = ContextVar("atomix_scopes", default=())


def _task() -> object:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


class Scope:
    """Applies to the code that enters it, and to the work that it starts, while `is_open` returns `True`."""

    def __init__(self, is_open: Callable[[], bool]) -> None:
        self.is_open = is_open
        self.subject: object = None
        """What the scope is about, if a later scope with the same subject can replace it."""
        self._pid = os.getpid()
        self._thread = threading.current_thread()
        self._task = _task()

    def enter(self) -> None:
        _scopes.set((*_tidy(), self))

    def is_owner(self) -> bool:
        """Returns whether the caller entered this scope itself, rather than inheriting it."""
        # Code outside of any task also owns the tasks of an event loop that it runs.
        return self._thread is threading.current_thread() and self._task in (None, _task())

    def is_replaced_by(self, later: "Scope") -> bool:
        return False


def _tidy() -> tuple[Scope, ...]:
    """Removes the scopes that no longer apply to the caller, and returns the others, outermost first."""
    if not (scopes := _scopes.get()):
        return scopes
    pid = os.getpid()
    latest: dict[object, Scope] = {}
    kept = []
    for scope in reversed(scopes):
        later = latest.get(scope.subject)
        if scope._pid == pid and scope.is_open() and not (later and scope.is_replaced_by(later)):
            kept.append(scope)
        if scope.subject:
            latest[scope.subject] = scope
    if len(kept) < len(scopes):
        scopes = tuple(reversed(kept))
        _scopes.set(scopes)
    return scopes


def current(kind: type[S]) -> list[S]:
    """Returns the caller's scopes of one kind, innermost first."""
    return [scope for scope in reversed(_tidy()) if isinstance(scope, kind)]


def leave(is_left: Callable[[Scope], bool]) -> None:
    """Takes the caller out of some scopes. The work that it has already started remains in them."""
    scopes = _tidy()
    if any(map(is_left, scopes)):
        _scopes.set(tuple(scope for scope in scopes if not is_left(scope)))


@contextmanager
def contained() -> Iterator[None]:
    """Keeps the scopes that the block enters from applying to the code after it."""
    before = _scopes.get()
    try:
        yield
    finally:
        _scopes.set(before)
