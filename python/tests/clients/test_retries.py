"""A client retries a write without applying it twice, and its errors say whether the write took effect."""

from functools import partial

from tests.support.servers import SHORT, until

from . import writes
from .conftest import Launch
from .network import Network
from .server import Observer, Server
from .writes import MARKER


def test_a_write_whose_response_is_lost_takes_effect_once(
    client: str, launch: Launch, network: Network, observer: Observer
) -> None:
    driver = launch()
    caller = driver.caller()
    for kind in writes.kinds(client, "submit", "update", "transact"):
        with network.losing_responses(MARKER):
            writes.start(driver, caller, kind)
            until(partial(writes.applied, observer, kind))
        assert (caller.outcome(), writes.applied(observer, kind)) == ("ok", 1), kind


def test_a_retry_after_a_crash_of_the_server_does_not_overwrite_a_later_write(
    launch: Launch, server: Server, observer: Observer
) -> None:
    with server.network.losing_responses(MARKER):
        caller = launch().start("put", key="k", value=MARKER)
        until(lambda: observer.map.get("k"))
        observer.map.put("k", "later")
        server.restart()
    assert (caller.outcome(), observer.map.get("k")) == ("ok", "later")


def test_a_late_copy_of_a_retried_write_changes_nothing(
    launch: Launch, network: Network, observer: Observer
) -> None:
    with network.delaying(MARKER) as delay:
        caller = launch().start("put", key="k", value=MARKER)
        delay.wait()
        delay.spare_later_messages()
        with network.outage():
            pass
        assert (caller.outcome(), observer.map.get("k")) == ("ok", MARKER)
        observer.map.put("k", "later")
    assert observer.map.get("k") == "later"


def test_a_write_that_times_out_is_unknown_but_a_read_is_not_done(
    launch: Launch, network: Network, observer: Observer
) -> None:
    driver = launch(timeout=SHORT)
    writer, reader = driver.caller(), driver.caller()
    with network.delaying(MARKER) as delay:
        writer.start("submit", task=MARKER)
        delay.wait()
        with network.outage():
            reader.start("get", key="k")
            assert (writer.outcome(), reader.outcome()) == ("unknown", "not-done")
    # The write has now arrived, and took effect unless its session had ended.
    driver.call("submit", task="next")
    assert sorted(observer.waiting()) in (["next"], ["next", MARKER])
