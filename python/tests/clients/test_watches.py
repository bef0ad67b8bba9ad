"""A watch never misses a change silently."""

from typing import Any

from tests.support.servers import SHORT, until

from .conftest import Launch
from .driver import Scope
from .network import Network
from .server import Observer, Server


def apply(copy: dict[str, str], event: Any) -> None:
    match event:
        case ["restart"]:
            copy.clear()
        case ["put", key, value]:
            copy[key] = value
        case ["remove", key]:
            del copy[key]


def synced(watch: Scope, copy: dict[str, str]) -> dict[str, str]:
    while (event := watch.result()) != ["synced"]:
        apply(copy, event)
    return copy


def test_a_watch_reports_the_entries_and_then_each_change_in_order(
    launch: Launch, observer: Observer
) -> None:
    observer.map.put("a", "1")
    watch = launch().start("watch")
    assert synced(watch, {}) == {"a": "1"}
    observer.map.put("a", "2")
    observer.map.put("b", "3")
    observer.map.remove("a")
    assert [watch.result() for _ in range(3)] == [["put", "a", "2"], ["put", "b", "3"], ["remove", "a"]]


def test_streams_catch_up_or_report_a_gap_after_a_lost_session(
    client: str, launch: Launch, network: Network, server: Server, observer: Observer
) -> None:
    for key in ("kept", "changed", "removed"):
        observer.map.put(key, "old")
    driver = launch(session_timeout=SHORT)
    watch, messages = driver.start("watch"), driver.start("subscribe")
    # The command line has no views.
    views = [] if client == "shell" else [driver.start("view")]
    copy = synced(watch, {})
    assert messages.result() == ["subscribed"]
    assert all(view.result() == copy for view in views)
    with network.outage():
        # An HTTP client's streams belong to a session of the gateway, so that must be lost too.
        server.restart()
        observer.map.put("changed", "new")
        observer.map.put("added", "new")
        observer.map.remove("removed")
        until(lambda: server.publish(observer.topic.path, "missed") == 0)
    expected = {"kept": "old", "changed": "new", "added": "new"}
    assert synced(watch, copy) == expected
    for view in views:
        while view.result() != expected:
            pass
    assert messages.result() == ["gap"]
    observer.topic.publish("next")
    assert messages.result() == ["message", "next"]


def test_a_crash_of_the_server_neither_hides_nor_repeats_a_message(
    launch: Launch, server: Server, observer: Observer
) -> None:
    messages = launch().start("subscribe")
    assert messages.result() == ["subscribed"]
    observer.topic.publish("before")
    assert messages.result() == ["message", "before"]
    with server.network.outage():
        server.restart()
        observer.topic.publish("during")
    # A native client gets the message from its session. An HTTP stream lost its buffer with the gateway.
    assert messages.result() in (["message", "during"], ["gap"])
    observer.topic.publish("after")
    assert messages.result() == ["message", "after"]
