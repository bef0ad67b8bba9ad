"""Describes when a schedule submits its tasks. The servers interpret the description."""

from dataclasses import dataclass, field
from typing import Literal, TypeAlias

from ._time import Duration, milliseconds, seconds

Missed: TypeAlias = Literal["latest", "all", "skip"]
"""What a schedule does about the times that passed while no client ran it, or while the cluster was down.

- `"latest"`: Submits one task, for the most recent of those times.
- `"all"`: Submits a task for each of them.
- `"skip"`: Submits no task, and continues with the next time.
"""


@dataclass(frozen=True)
class Schedule:
    """The times at which `TaskQueue.schedule` submits a task. Create one with `every` or `cron`.

    By default, a scheduled time counts as *missed* once the next one is due, or once it is a minute overdue.
    If you pass a `tolerance`, every run that is at most that late is submitted instead. The `missed` argument
    says what happens to the others, as described for `Missed`.
    """

    _query: dict[str, object] = field(hash=False)

    @staticmethod
    def every(
        interval: Duration, *, missed: Missed = "latest", tolerance: Duration | None = None
    ) -> "Schedule":
        """Returns a schedule that runs at each multiple of `interval` since the Unix epoch.

        Restarting your application doesn't shift the times. For example, an interval of one hour runs at the
        start of every hour in UTC.

        Raises:
            ValueError: `interval` is zero.
        """
        if seconds(interval) == 0:
            raise ValueError("`interval` must be more than zero")
        return _schedule({"every_ms": milliseconds(interval)}, missed, tolerance)

    @staticmethod
    def cron(
        expression: str, time_zone: str, *, missed: Missed = "latest", tolerance: Duration | None = None
    ) -> "Schedule":
        """Returns a schedule that runs whenever a cron expression matches the local time in a time zone.

        A fixed time of day runs exactly once on a day when the clocks change. `TaskQueue.schedule` raises
        `NotDone` if the expression or the time zone is invalid.

        Args:
            expression: The five fields of a crontab entry, such as `30 2 * * MON-FRI`. You can also put the
                seconds first, or use a name such as `@daily`.
            time_zone: An IANA name, such as `Europe/Berlin` or `UTC`.
            missed: What to do about missed times.
            tolerance: How late a run can be before it counts as missed. It is at least one second.
        """
        return _schedule({"cron": expression, "time_zone": str(time_zone)}, missed, tolerance)


def _schedule(times: dict[str, object], missed: Missed, tolerance: Duration | None) -> Schedule:
    if missed not in ("latest", "all", "skip"):
        raise ValueError(f'`missed` is {missed!r}, but must be "latest", "all" or "skip"')
    return Schedule(times | {"missed": missed, "tolerance_ms": milliseconds(tolerance)})
