"""Keeps a watch or view from following its URLs into a different cluster.

A new or restored cluster doesn't continue the state that the application has seen. Without this check, a view
would silently become empty.
"""

from .._errors import NotDone
from .._time import now

PATIENCE = 5.0
"""Seconds for which the URLs must lead to a different cluster, because they may do so only briefly."""


class OtherCluster(ConnectionError):
    pass


class ClusterPin:
    def __init__(self, urls: int) -> None:
        self._urls = urls
        self._cluster: bytes | None = None
        self._foreign: set[str] = set()
        self._since = 0.0

    def check(self, cluster: bytes | None) -> None:
        """Fails if a response isn't from the same cluster as the first one that named its cluster."""
        self._cluster = self._cluster or cluster
        if cluster and cluster != self._cluster:
            raise OtherCluster("the server belongs to a different cluster")

    def note_success(self) -> None:
        self._foreign.clear()

    def note_other_cluster(self, url: str) -> NotDone | None:
        """Returns the final error once most of the URLs have led to a different cluster for long enough."""
        if not self._foreign:
            self._since = now()
        self._foreign.add(url)
        if 2 * len(self._foreign) <= self._urls or now() < self._since + PATIENCE:
            return None
        return NotDone(
            "a different cluster is now running at the servers' addresses, because they lost their data or "
            "were restored from a backup: open the watch or view again to use it",
            "cluster-replaced",
        )
