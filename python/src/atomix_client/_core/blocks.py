"""Tells which of the open blocks of one handle is ending, because `__exit__` does not say so.

The thread can't tell: FastAPI enters and leaves a block in any threads of its pool. A block belongs to its
`ExitStack`, or else to the function call that is on the stack both times, and has moved on in between. That
call has the `with` statement, or runs a framework's hooks. A pool's loop is at the same place each time.
"""

import os
from collections.abc import Iterator
from dis import opname
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from types import FrameType
from typing import Any, Generic, TypeVar

from . import native

T = TypeVar("T")


def _callers(frame: FrameType | None) -> Iterator[FrameType]:
    while frame:
        yield frame
        frame = frame.f_back


def _exit_stack(frame: FrameType | None) -> object:
    if frame and frame.f_globals.get("__name__") == "contextlib":
        # `pop_all` moves this object to another stack.
        return getattr(frame.f_locals.get("self"), "_exit_callbacks", None)
    return None


def _is_at_with(frame: FrameType | None) -> bool:
    if frame is None:
        return False
    code, place = frame.f_code.co_code, frame.f_lasti
    # From Python 3.14 on, one instruction loads `__enter__`, and an ordinary call follows.
    return opname[code[place]] in ("SETUP_WITH", "BEFORE_WITH") or opname[code[place - 2]] == "LOAD_SPECIAL"


class _Block(Generic[T]):
    def __init__(self, value: T, frame: FrameType | None) -> None:
        self.value = value
        self.frame = frame
        self.exit_stack = _exit_stack(frame)
        self.is_bound = self.exit_stack is not None or _is_at_with(frame)
        """Whether only its `ExitStack` or its `with` statement can end it."""
        self.pid = os.getpid()
        self.exits = 0
        """Number of exits that belong to this block or to an earlier one."""
        self.places: dict[FrameType, int] = {}
        for caller in _callers(frame):
            self.places[caller] = caller.f_lasti
            # A generator takes its block along to the caller that resumes it.
            code = caller.f_code
            if code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR) and code.co_name != "<genexpr>":
                break


class Blocks(Generic[T]):
    """Any thread may use it."""

    def __init__(self) -> None:
        self._open: list[_Block[T]] = []
        # A forked child could never take a lock that another thread of its parent has held.
        self._locks: dict[int, Any] = {}

    def enter(self, value: T, frame: FrameType | None) -> None:
        self._open.append(_Block(value, frame))

    def leave(self, frame: FrameType | None) -> tuple[list[T], list[T]]:
        """Returns the blocks of which one ends now, and the blocks that have certainly ended.

        If the stack does not tell the block, its candidates end together, with the last of them.
        """
        pid = os.getpid()
        with self._locks.setdefault(pid, native.RLock()):
            local = [block for block in self._open.copy() if block.pid == pid and not block.is_bound]
            ended = []
            if own := self._find(frame):
                candidates = [own.value]
                ended.append(own)
                if own in local:
                    local[local.index(own) - 1].exits += own.exits
                    local.remove(own)
            else:
                candidates = [block.value for block in local]
                if local:
                    local[-1].exits += 1
            exits = 0
            certain = 0
            for count, block in enumerate(local, 1):
                exits += block.exits
                if exits >= count:
                    certain = count
            ended += local[:certain]
            for block in ended:
                self._open.remove(block)
        return candidates, [block.value for block in ended]

    def _find(self, frame: FrameType | None) -> _Block[T] | None:
        newest_first = self._open[::-1]
        if (exit_stack := _exit_stack(frame)) is not None:
            for block in newest_first:
                if block.exit_stack is exit_stack:
                    return block
        possible = [block for block in newest_first if block.frame is frame or not block.is_bound]
        for caller in _callers(frame):
            if known := [block for block in possible if caller in block.places]:
                moved = [block for block in known if block.places[caller] != caller.f_lasti]
                # A function usually ends what it has begun itself, and its callees the other blocks.
                alike = [block for block in moved if (block.frame is caller) == (frame is caller)]
                own = next(iter(alike or moved), None)
                if own and not own.is_bound:
                    # This may be the exit of an outer `with`, whose grant a later exit must then release.
                    for block in alike:
                        block.is_bound = False
                return own
        return None
