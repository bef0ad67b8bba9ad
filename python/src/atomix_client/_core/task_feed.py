"""Follows the status of one task."""

import os
from typing import Any

from .._errors import Closed
from .feed import StateFeed


class TaskFeed(StateFeed):
    """A feed that ends after the status that has the task's outcome."""

    def check(self) -> None:
        # The task may have finished before the application started to read.
        if not (self.items and isinstance(self._error, _Finished) and self._pid == os.getpid()):
            super().check()

    def _apply(self, name: str, data: Any) -> None:
        super()._apply(name, data)
        if data["outcome"] != "pending":
            raise _Finished("the task has finished")


class _Finished(Closed):
    pass
