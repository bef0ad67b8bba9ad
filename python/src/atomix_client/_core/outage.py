"""Logs one warning when all of a client's requests keep failing, and one message when they recover."""

from .loop import log

PATIENCE = 5.0
"""Seconds for which every attempt must fail before the warning is logged."""


class Outage:
    def __init__(self) -> None:
        self._since: float | None = None
        self._last_failure = 0.0
        self._is_reported = False

    def failed(self, sent: float, at: float, cause: str) -> None:
        if self._is_reported:
            return
        # Restart the clock if the client was idle, because the cluster may have been fine in the meantime.
        since = self._since
        if since is None or sent - self._last_failure > PATIENCE:
            since = self._since = at
        self._last_failure = at
        if at - since >= PATIENCE:
            self._is_reported = True
            log.warning("the client's requests have been failing for %.0f s (%s)", at - since, cause)

    def served(self, at: float) -> None:
        """Safe to call from any thread."""
        since, self._since = self._since, None
        was_reported, self._is_reported = self._is_reported, False
        if was_reported and since is not None:
            log.info("the client's requests are succeeding again after %.0f s", at - since)
