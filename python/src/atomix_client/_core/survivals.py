"""Tells queues which attempts ended with a lost session rather than a crash.

A queue only sees that a session ended. Without these reports, it would mistake two outages for two crashes,
and would deliver the affected tasks one at a time.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager

from .holding import Holding, Slot
from .request import Request

REMEMBERED = 4096
"""The most attempts that a client remembers until it has reported them."""
PER_REQUEST = 100
"""The most attempts in one request, which keeps its headers within the limits of common proxies."""


class Survivals:
    def __init__(self) -> None:
        self._unreported: deque[tuple[str, str]] = deque(maxlen=REMEMBERED)

    def note(self, holding: Holding) -> None:
        """Records that this process outlived the session of a grant."""
        grant = holding.grant
        # A plain queue's item has no ID, and neither has a lost task that only a renewal told us about.
        if "task" in grant:
            self._unreported.append((holding.slot.path, f"{grant['task']}:{grant['attempt']}"))

    @contextmanager
    def attached(self, request: Request, slot: Slot) -> Iterator[None]:
        """Adds a report to a request for a task. If the block fails, a later request repeats the report."""
        unreported = self._unreported if slot.kind == "task" else ()
        report = [it for it in unreported if it[0] == slot.path][:PER_REQUEST]
        for it in report:
            self._unreported.remove(it)
        if report:
            request.headers["Atomix-Survived"] = ",".join(attempt for _, attempt in report)
        try:
            yield
        except BaseException:
            self._unreported.extendleft(reversed(report))
            raise
