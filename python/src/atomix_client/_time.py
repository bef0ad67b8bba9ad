"""The clock that measures validities and timeouts, and conversions for durations."""

import math
import sys
import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from functools import partial
from typing import TypeAlias

Duration: TypeAlias = float | timedelta
"""A length of time, given as a number of seconds or as a `timedelta`. It must not be negative."""

now: Callable[[], float]
"""Returns the time in seconds on a monotonic clock that keeps running while the machine sleeps."""
if sys.platform == "linux":
    now = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
elif sys.platform == "win32":
    now = time.monotonic
else:
    now = partial(time.clock_gettime, time.CLOCK_MONOTONIC)


def seconds(duration: Duration | None) -> float:
    """Validates a duration and converts it to seconds. `None` means infinity."""
    if duration is None:
        return math.inf
    number = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(number, bool) or not isinstance(number, int | float):
        raise TypeError(f"{duration!r} is not a valid duration: pass a number of seconds or a timedelta")
    if not number >= 0:
        raise ValueError(f"{duration!r} is not a valid duration: it must be zero or more seconds")
    return number


def milliseconds(duration: Duration | None) -> int | None:
    """Converts a duration to milliseconds, rounding up so that a short duration doesn't become zero."""
    if duration is None:
        return None
    number = seconds(duration)
    return max(int(number > 0), math.ceil(min(round(number * 1000, 6), 2**53 - 1)))


def limit(name: str, duration: Duration | None) -> int | None:
    """Converts a TTL or a time limit to milliseconds. Rejects zero, which elsewhere often means no limit."""
    if seconds(duration) == 0:
        raise ValueError(f"`{name}` must be more than zero: for no limit, leave it out or pass None")
    return milliseconds(duration)


def moment(unix_ms: int | None) -> datetime | None:
    """Converts a time in a response."""
    epoch = datetime(1970, 1, 1, tzinfo=timezone.utc)
    return None if unix_ms is None else epoch + timedelta(milliseconds=unix_ms)
