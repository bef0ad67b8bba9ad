"""What a client sees after its cluster was restored or replaced."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from atomix_client import Client, NotDone, Unavailable
from tests.support.relay import Relay
from tests.support.servers import WAIT, Cluster, cli, until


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


def test_watches_survive_a_restart_but_not_a_new_cluster(
    stack: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.cluster_pin.PATIENCE", 0.5)
    cluster = Cluster(stack, tmp_path, 1)
    cluster.start(0)
    with Client(f"http://{cluster.http[0]}", timeout=WAIT) as client:
        prices = client.map("/prices", int)
        view = stack.enter_context(prices.view())
        watches = [prices.watch(), client.topic("/news").subscribe(on_gap=lambda: None)]
        cluster.kill(0)
        cluster.start(0)
        prices.put("tea", 4)
        until(lambda: view == {"tea": 4})
        assert watches[0].next(WAIT).value == 4 and view.changed(WAIT)

        cluster.kill(0)
        (tmp_path / "data-0").rename(tmp_path / "old")
        cluster.start(0)
        for read in (view.changed, *(watch.next for watch in watches)):
            with pytest.raises(NotDone, match="different cluster") as error:
                read(WAIT)
            assert error.value.code == "cluster-replaced"
        with pytest.raises(NotDone, match="different cluster"):
            view.copy()
        assert view.is_stale
        with prices.view() as again:
            assert again == {}


def test_a_view_passes_over_one_address_of_another_cluster(
    stack: ExitStack, tmp_path: Path, relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.cluster_pin.PATIENCE", 0)
    other = Cluster(stack, tmp_path, 1)
    with Client([relay.url, other.http[0]], timeout=WAIT) as client:
        client.map(path).put("tea", 4)
        view = stack.enter_context(client.map(path).view())
        other.start(0)
        relay.cut()
        until(lambda: view._feed and "different cluster" in view._feed._obstacle)
        assert view.is_stale and view == {"tea": 4}
        relay.heal()
        until(lambda: not view.is_stale)
        assert view == {"tea": 4}
