"""Detects when all of a worker's handlers are hung, as opposed to merely slow."""

from .._errors import AtomixError
from .._time import now
from .holding import Holding
from .job import Job
from .loop import log
from .request import Request
from .transport import ATTEMPT_TIME, Transport


class HangDetector:
    """Decides whether a worker should stop because its handlers are hung.

    Only the queue's `time_limit` or `patience` says how long a handler may take, so a queue with neither
    setting never has hung handlers. The handlers count as hung once all of their tasks have been expired for
    the length of that limit or for one session timeout, whichever is longer.
    """

    def __init__(self) -> None:
        self._late: set[Holding] = set()
        self._since = 0.0
        self._asked = 0.0

    def observe(self, transport: Transport, tasks: set[Holding]) -> Job[str | None] | None:
        """Records the tasks that the handlers are running, and returns a job if a check is due.

        The job's result is the reason why the worker should stop, or `None` if it should continue.
        """
        are_late = all(task.grant and not task.is_ended and not task.valid_for() for task in tasks)
        if not are_late or tasks != self._late:
            self._late = tasks if are_late else set()
            self._since = self._asked = now()
        if now() < self._asked + transport.settings.session_timeout:
            return None
        path = next(iter(tasks)).slot.path
        ids = ", ".join(sorted({str(task.grant["task"]) for task in tasks}))
        state = (
            f"the worker for {path} can't take new tasks, because all of its handlers are still "
            f"running {now() - self._since:.0f} s after their tasks ({ids}) expired"
        )
        if self._asked == self._since:
            log.warning("%s", state)
        self._asked = now()
        return Job(self._judge(transport, path, state), ATTEMPT_TIME, lambda: None)

    async def _judge(self, transport: Transport, path: str, state: str) -> str | None:
        try:
            found = (await transport.send(Request("GET", f"tasks/settings{path}"), now() + ATTEMPT_TIME)).data
        except AtomixError:
            return None
        limit = found.get("time_limit_ms") or found.get("patience_ms")
        if not limit or now() < self._since + limit / 1000 or any(task.is_ended for task in self._late):
            return None
        # After the visibility timeout, the queue still accepts a result until another worker takes the task.
        # Keep waiting as long as none of the tasks is lost.
        if not any(task.loss() for task in self._late):
            return None
        return (
            f"{state}. They appear to hang, so the worker is stopping: restart the process, and add "
            "timeouts to the calls that the handlers make"
        )
