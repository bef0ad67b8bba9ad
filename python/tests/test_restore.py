"""Calls during the waiting period that follows a restore."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from atomix_client import Client, Unavailable
from tests.support.servers import WAIT, Cluster, cli


def test_only_a_call_that_would_time_out_fails(stack: ExitStack, tmp_path: Path) -> None:
    cluster = Cluster(stack, tmp_path, 1)
    cluster.start(0)
    cli(f"backup backup --cluster {cluster.members[0]} --timeout {WAIT:.0f}s", tmp_path)
    cluster.kill(0)
    (tmp_path / "data-0").rename(tmp_path / "old")
    cli("restore backup --data-dir data-0", tmp_path)
    cluster.start(0, "--longest-session-timeout 15s")
    with Client(f"http://{cluster.http[0]}", timeout=WAIT) as client:
        lock = client.lock("/lock")
        with pytest.raises(Unavailable, match="just restored"):
            lock.try_acquire()
        with pytest.raises(Unavailable, match="just restored"):
            lock.acquire(timeout=3)
        lock.acquire().release()
