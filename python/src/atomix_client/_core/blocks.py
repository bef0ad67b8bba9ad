"""Tells which of the open blocks of one handle is ending, because `__exit__` does not say so.

The thread can't tell: FastAPI enters and leaves a block in any threads of its pool. A block belongs to its
`ExitStack`, or else to the function call that is on the stack both times, and has moved on in between. That
call has the `with` statement, or runs a framework's hooks. A pool's loop is at the same place each time.
"""

import os
from collections.abc import Iterator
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
        return frame.f_locals.get("self")
    return None


class _Block(Generic[T]):
    def __init__(self, value: T, frame: FrameType | None) -> None:
        self.value = value
        self.frame = frame
        self.exit_stack = _exit_stack(frame)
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
            local = [block for block in self._open.copy() if block.pid == pid]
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
        for caller in _callers(frame):
            known = [block for block in newest_first if caller in block.places]
            for block in known:
                # A `with` statement ends what a `with` statement has begun, and an `ExitStack` the others.
                is_alike = (block.frame is caller) == (frame is caller)
                if is_alike and block.places[caller] != caller.f_lasti:
                    return block
            if known:
                break
        return None
