"""A shard has one owner at a time, who gets the same promises as the holder of a lock."""

import signal

from tests.support.servers import SHORT

from .conftest import Launch
from .network import Network
from .server import Observer, Server
from .writes import MARKER


def test_a_shard_moves_to_a_new_member_after_its_handler_has_stopped(launch: Launch) -> None:
    first, second = launch(), launch()
    first.start("join", name="a", shards=2)
    scopes = [first.scope("shard").start("await_stop") for _ in range(2)]
    handlers = {scope.greeting["shard"]: scope for scope in scopes}
    second.start("join", name="b", shards=2)
    successor = second.scope("shard")
    moved = handlers.pop(successor.greeting["shard"])
    assert moved.has_stopped() and successor.greeting["token"] > moved.greeting["token"]
    assert [kept.has_stopped() for kept in handlers.values()] == [False]
    successor.call("add")


def test_a_paused_owner_cannot_overwrite_its_successor(
    launch: Launch, network: Network, observer: Observer
) -> None:
    first, second = launch(session_timeout=SHORT), launch()
    first.start("join", name="a", shards=1)
    owner = first.scope("shard")
    with network.delaying(MARKER) as delay:
        owner.start("put", key="k", value=MARKER)
        delay.wait()
        first.signal(signal.SIGSTOP)
        second.start("join", name="b", shards=1)
        second.scope("shard").call("put", key="k", value="successor")
    first.signal(signal.SIGCONT)
    assert owner.outcome() != "ok" and observer.map.get("k") == "successor"


def test_an_owner_that_is_cut_off_stops_and_rejoins(launch: Launch, network: Network) -> None:
    driver = launch(session_timeout=SHORT)
    driver.start("join", name="a", shards=1)
    owner = driver.scope("shard").start("await_loss")
    with network.outage():
        assert owner.outcome() == "stopped"
    again = driver.scope("shard")
    assert again.greeting["token"] > owner.greeting["token"]
    again.call("add")


def test_an_owner_keeps_its_shard_through_a_crash_of_the_server(launch: Launch, server: Server) -> None:
    first, second = launch(), launch()
    first.start("join", name="a", shards=2)
    owners = [first.scope("shard") for _ in range(2)]
    server.restart()
    for owner in owners:
        owner.call("add")
        owner.start("await_stop")
    # The member must also hear of later changes.
    second.start("join", name="b", shards=2)
    second.scope("shard")
    assert sorted(owner.has_stopped() for owner in owners) == [False, True]
