"""Honors the `Retry-After` header of responses with status 429."""

import time
from email.utils import mktime_tz, parsedate_tz

from .._time import now
from .request import Request

LONGEST_PAUSE = 300.0
"""Maximum seconds to stay away from a URL, so that one wrong header can't disable a client for hours."""


def _seconds(headers: dict[bytes, bytes]) -> float:
    """Reads `Retry-After`, which is a number of seconds or a date. Returns 0 if it is absent or invalid."""

    def moment(name: bytes) -> float | None:
        parts = parsedate_tz(headers.get(name, b"").decode("latin-1"))
        return mktime_tz(parts) if parts else None

    try:
        if (until := moment(b"retry-after")) is not None:
            # Prefer the server's own clock, which may differ from ours.
            return until - (moment(b"date") or time.time())
        return float(headers.get(b"retry-after", b"0"))
    except (ValueError, OverflowError):
        return 0


class Throttle:
    """Remembers when each URL may be tried again.

    A pause applies only to requests with the same method and route. A gateway that has too many event streams
    or writes still has capacity for session renewals, and delaying those could cost the client its locks.
    """

    def __init__(self) -> None:
        self._until: dict[tuple[str, str, str], float] = {}

    def note(self, url: str, request: Request, status: int, headers: dict[bytes, bytes]) -> None:
        if status == 429 and (pause := _seconds(headers)) > 0:
            self._until = {key: until for key, until in self._until.items() if until > now()}
            self._until[url, request.method, request.route] = now() + min(pause, LONGEST_PAUSE)

    def soonest(self, urls: list[str], preferred: str, request: Request) -> tuple[str, float]:
        """Returns the first URL from `preferred` on that is available soonest, and the seconds until then."""
        if not self._until:
            return preferred, 0
        start, moment = urls.index(preferred), now()
        pauses = {
            url: max(0, self._until.get((url, request.method, request.route), 0) - moment)
            for url in urls[start:] + urls[:start]
        }
        return min(pauses.items(), key=lambda pair: pair[1])
