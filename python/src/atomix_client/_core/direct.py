"""Lets a call begin on its caller's thread, because a switch to the I/O thread costs more than a request.

The caller steps through the coroutine of a *direct* `Job` itself, and waits for the response in its own way.
As soon as the coroutine needs anything else, such as a new connection or a retry, it *moves*: the I/O thread
resumes it where it stopped. It also moves if the response is slow, or if the caller is interrupted.

Until it has moved, a coroutine must only await what this module offers. It must be safe to run next to other
threads, and must survive an exception from a signal handler at any point.
"""

import types
from collections.abc import Callable, Coroutine, Generator
from typing import Any, NamedTuple, TypeVar

from .loop import is_io_thread

T = TypeVar("T")

PATIENCE = 0.5
"""Maximum seconds that a caller waits for data before it leaves the rest to the I/O thread."""


class Arrival(NamedTuple):
    """Asks the caller to wait up to `timeout` for a socket to become readable."""

    socket: int
    timeout: float


@types.coroutine
def arrival(socket: int, timeout: float) -> Generator[Arrival, None, None]:
    """Returns on the caller's thread once `socket` is readable, or else on the I/O thread."""
    yield Arrival(socket, max(0, min(timeout, PATIENCE)))


@types.coroutine
def move() -> Generator[None, None, None]:
    """Continues on the I/O thread."""
    if not is_io_thread():
        yield


@types.coroutine
def begin(
    work: Coroutine[Any, Any, Any], adopt: Callable[[], object]
) -> Generator[Arrival | None, None, bool]:
    """Runs `work` until it finishes or moves, and returns whether it has finished.

    If it moves, `adopt` must give it a task of its own, which outlives a cancellation of the job.
    """
    try:
        while not is_io_thread():
            yield work.send(None)
    except StopIteration:
        return True
    finally:
        if is_io_thread():
            adopt()
    return False


def is_interruption(error: OSError) -> bool:
    """Returns whether `error` came from a signal handler, many of which raise `TimeoutError`."""
    return not (error.errno or isinstance(error, ConnectionError) or is_io_thread())
