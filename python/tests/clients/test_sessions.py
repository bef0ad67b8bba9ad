"""A client keeps its session while it can, stops its holders when it can't, and then opens a new one."""

import signal
import time

from tests.support.servers import SHORT, until

from .conftest import Launch
from .network import Network
from .server import Observer, Server
from .writes import MARKER


def test_a_lock_and_a_task_are_kept_for_longer_than_the_session_timeout(
    launch: Launch, observer: Observer
) -> None:
    observer.tasks.submit("long")
    driver = launch(session_timeout=SHORT)
    caller = driver.start("lock")
    holder = driver.scope("lock")
    driver.start("work", concurrency=2)
    handler = driver.scope("task", attempt=1)
    time.sleep(SHORT + 1)
    assert observer.lock.try_acquire() is None
    for scope in (holder, handler):
        scope.call("add")
        scope.finish()
    assert caller.outcome() == "ok"
    until(observer.has_no_tasks)


def test_a_lock_survives_a_crash_of_the_server(launch: Launch, server: Server, observer: Observer) -> None:
    driver = launch()
    caller = driver.start("lock")
    holder = driver.scope("lock")
    server.restart()
    holder.call("add")
    assert observer.lock.try_acquire() is None
    holder.finish()
    assert caller.outcome() == "ok"
    with observer.lock:
        assert observer.counter.get() == 1


def test_a_holder_that_is_cut_off_stops_and_can_lock_again(
    launch: Launch, network: Network, observer: Observer
) -> None:
    driver = launch(session_timeout=SHORT)
    caller = driver.start("lock")
    holder = driver.scope("lock").start("await_loss")
    with network.outage():
        # The cluster can't tell the holder, so the client has to keep time itself.
        assert holder.outcome() == "stopped"
        with observer.lock as successor:
            assert successor.token > holder.greeting["token"]
    assert caller.outcome() == "lost"
    caller.start("lock")
    again = driver.scope("lock")
    assert again.greeting["token"] > successor.token
    again.call("add")


def test_a_paused_holder_cannot_overwrite_its_successor(
    launch: Launch, network: Network, observer: Observer
) -> None:
    driver = launch(session_timeout=SHORT)
    caller = driver.start("lock")
    holder = driver.scope("lock")
    with network.delaying(MARKER) as delay:
        holder.start("put", key="k", value=MARKER)
        delay.wait()
        driver.signal(signal.SIGSTOP)
        with observer.lock:
            observer.map.put("k", "successor")
    driver.signal(signal.SIGCONT)
    holder.start("put", key="k", value="after the pause").finish()
    assert "ok" not in (holder.outcome(), holder.outcome())
    assert (caller.outcome(), observer.map.get("k")) == ("lost", "successor")
