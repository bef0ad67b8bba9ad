"""Matches each `__exit__` call on a shared handle to the `with` block that is ending.

Several blocks can be open on one handle, and Python doesn't tell `__exit__` which one it belongs to. The
current thread doesn't identify the block either, because FastAPI may enter and leave a block on different
threads of its pool.

If a block was entered through an `ExitStack`, that object identifies it. Otherwise, we look for a frame that
was on the call stack at both entry and exit, and that advanced to another instruction in between. That frame
either contains the `with` statement or runs a framework's setup and teardown hooks. A thread pool's worker
loop doesn't match, because it is at the same instruction both times.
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
        # Identify the stack by its callback queue, because `pop_all` moves the queue to a new stack.
        return getattr(frame.f_locals.get("self"), "_exit_callbacks", None)
    return None


def _is_at_with(frame: FrameType | None) -> bool:
    if frame is None:
        return False
    code, place = frame.f_code.co_code, frame.f_lasti
    # In Python 3.14 and later, `LOAD_SPECIAL` loads `__enter__`, and an ordinary call follows it.
    return opname[code[place]] in ("SETUP_WITH", "BEFORE_WITH") or opname[code[place - 2]] == "LOAD_SPECIAL"


class _Block(Generic[T]):
    def __init__(self, value: T, frame: FrameType | None) -> None:
        self.value = value
        self.frame = frame
        self.exit_stack = _exit_stack(frame)
        self.is_bound = self.exit_stack is not None or _is_at_with(frame)
        """Whether only the block's own `ExitStack` or `with` statement can end it."""
        self.pid = os.getpid()
        self.exits = 0
        """The number of unmatched exits that belong either to this block or to an older one."""
        self.places: dict[FrameType, int] = {}
        """The instruction that each calling frame was executing when the block was entered."""
        for caller in _callers(frame):
            self.places[caller] = caller.f_lasti
            # A different caller may resume a generator, so the generator's callers don't identify the block.
            code = caller.f_code
            if code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR) and code.co_name != "<genexpr>":
                break


class Blocks(Generic[T]):
    """The open blocks of one handle. Safe to use from any thread."""

    def __init__(self) -> None:
        self._open: list[_Block[T]] = []
        # Each process has its own lock. If another thread held a shared lock during a fork, the child could
        # never acquire it.
        self._locks: dict[int, Any] = {}

    def enter(self, value: T, frame: FrameType | None) -> None:
        self._open.append(_Block(value, frame))

    def leave(self, frame: FrameType | None) -> tuple[list[T], list[T]]:
        """Records an exit. Returns the blocks that it may belong to, and the blocks that definitely ended.

        If the call stack doesn't identify the block, all of the candidates stay open until there have been
        enough exits to account for every one of them.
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
            # Once the oldest `count` blocks have had `count` unmatched exits, all of them have ended.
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
                # A function that calls `__exit__` directly is usually ending a block that it entered
                # directly. Likewise, an exit in one of its callees usually ends a block that a callee
                # entered.
                alike = [block for block in moved if (block.frame is caller) == (frame is caller)]
                own = next(iter(alike or moved), None)
                if own and not own.is_bound:
                    # This exit may really belong to an outer `with` statement. Unbind those blocks so that a
                    # later exit can still release their grants.
                    for block in alike:
                        block.is_bound = False
                return own
        return None
