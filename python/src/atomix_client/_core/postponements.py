"""Warns about tasks that keep being postponed because the cluster is out of space."""

import threading

from .loop import log

_FIRST_WARNING = 3
_MAX_TASKS = 1024


class Postponements:
    """Counts how often one worker postponed each task."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts: dict[int, int] = {}

    def note(self, path: str, task: int, is_postponed: bool) -> None:
        """Records how an attempt ended. Warns at a task's third postponement, and whenever that doubles."""
        with self._lock:
            if not is_postponed:
                self._counts.pop(task, None)
                return
            if task not in self._counts and len(self._counts) >= _MAX_TASKS:
                self._counts.popitem()
            count = self._counts[task] = self._counts.get(task, 0) + 1
        if count % _FIRST_WARNING == 0 and (count // _FIRST_WARNING).bit_count() == 1:
            log.warning(
                "task %d at %s was postponed %d times because a queue, quota or disk is full, and every run "
                "repeats its handler's earlier writes; free some space, or have the handler save its "
                "progress in the same transaction as each batch of writes",
                task,
                path,
                count,
            )
