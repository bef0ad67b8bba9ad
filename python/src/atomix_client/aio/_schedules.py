"""Schedules, which submit a task at regular times."""

import os
import warnings
from collections.abc import Mapping, Sequence
from typing import Any, Generic

from .._codec import Codec, V
from .._core.link import Link
from .._core.protection import Protection, check_outside_transaction
from .._core.request import Request
from .._core.ticking import Ticking
from .._errors import AtomixError, Unavailable
from .._records import ScheduleInfo
from .._schedule import Schedule
from .._time import Duration, milliseconds, moment
from . import _bridge
from ._handle import Handle, find_guards, is_ok, read, write
from ._task_options import task_options


class RunningSchedule(_bridge.Starting):
    """A schedule that this client runs in the background. Get one with `TaskQueue.schedule`.

    The synchronous client starts the schedule before it returns this object. The asyncio client starts it
    once the object is awaited, or entered as a context manager.

    The schedule runs until you call `close`, leave its `with` block or close the client. If you started it
    under a guard, it also stops when that guard is lost. It doesn't run in a forked child.
    """

    _is_used = False

    def __init__(self, link: Link, path: str, query: Mapping[str, object], task: Any) -> None:
        self._link = link
        self._ticking = Ticking(link.local.transport, path, query, task)
        self._pid = os.getpid()
        self._is_started = False
        self._start()

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._ticking}>"

    def __del__(self) -> None:
        if not self._is_used:
            message = f"{self._ticking} never started: await it, or use it as a context manager"
            warnings.warn(message, RuntimeWarning, stacklevel=2)

    async def open(self) -> "RunningSchedule":
        """Starts the schedule unless it has already started, and returns it.

        If the cluster is unreachable for the client's `timeout`, or if the queue is full, the client logs a
        warning and keeps trying in the background. It does the same after any later error.

        Raises:
            NotDone: The cluster rejected the schedule, for example because its cron expression is invalid.
        """
        await self._subscribe()
        return self

    async def _subscribe(self) -> None:
        self._is_used = True
        if self._is_started or self._pid != os.getpid():
            return
        check_outside_transaction(self._link, "this start of a schedule")
        # The queue recognizes repeats, so the request needs no idempotency key.
        request = self._ticking.request()
        protection = Protection(self._link, request, await find_guards(self._link))
        try:
            self._ticking.note_success(await read(self._link, request))
        except AtomixError as error:
            if not (isinstance(error, Unavailable) or error._is_shortage):
                raise
            self._ticking.note_failure(error)
        self._is_started = True
        self._ticking.start(protection.check)

    def close(self) -> None:
        """Stops running the schedule in this client. You can call this method from any thread.

        Other clients that run the schedule continue. A request that is already in flight may still submit a
        task.
        """
        self._is_used = True
        if self._pid == os.getpid():
            self._ticking.stop()

    async def __aenter__(self) -> "RunningSchedule":
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        self.close()


class Scheduling(Handle, Generic[V]):
    """The base class of `TaskQueue`, which has its methods for schedules."""

    _codec: Codec[V]

    def schedule(
        self,
        name: str,
        schedule: Schedule,
        task: V,
        *,
        delay: Duration | None = None,
        priority: int = 0,
        key: str | None = None,
        rerun: bool = False,
        group: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> RunningSchedule:
        """Submits `task` at the times that `schedule` specifies, in the background.

        Use the result as a context manager, and see `RunningSchedule` for when it starts and stops.

        Clients run schedules, so you should run this one under the same `name` in every instance of your
        service. Each scheduled time still produces at most one task. The servers' clocks decide when a task
        is due. A new or changed schedule starts with its next scheduled time, not immediately.

        See `submit` for the other arguments. With a `key`, a run is skipped if the previous task is still
        waiting or in progress. With a `group`, it waits for that task. A handler finds its scheduled time in
        the `tick` of the task that `get` returns.
        """
        query = {"name": name, **schedule._query, "delay_ms": milliseconds(delay)}
        query |= task_options(priority, key, rerun, group, headers)
        return RunningSchedule(self._link, self.path, query, self._codec.encode(task))

    async def schedules(self) -> Sequence[ScheduleInfo]:
        """Returns the schedules that clients have run on this queue, sorted by name."""
        return [
            ScheduleInfo(it["name"], it["times"], moment(it["last_tick_ms"]), moment(it["next_tick_ms"]))
            for it in (await self._get("tasks/schedules"))["schedules"]
        ]

    async def forget_schedule(self, name: str) -> bool:
        """Deletes the queue's record of a schedule, and returns whether there was one.

        Use this method to clean up a schedule that you no longer run. One that is still running starts over.
        """
        request = Request("DELETE", f"tasks/schedules{self.path}", {"name": name}, accept=("not-found",))
        return await write(self._link, request, is_ok)
