"""The cluster rejects a write that arrives after its guard was lost, whatever kind of write it is.

These scenarios abort a task, because that takes a guard away at once, while the session remains valid.
"""

from tests.support.servers import WAIT

from . import writes
from .conftest import Launch
from .network import Network
from .server import Observer
from .writes import MARKER

STORED = ("put", "update", "submit", "transact")
REJECTED = ("lost", "stopped")
"""A client may cancel the handler before the rejection arrives."""


def test_a_late_write_is_rejected(client: str, launch: Launch, network: Network, observer: Observer) -> None:
    driver = launch()
    driver.start("work", concurrency=1)
    with observer.topic.subscribe() as messages:
        for kind in writes.kinds(client, *STORED, "publish"):
            task = observer.tasks.submit(kind)
            handler = driver.scope("task", task=kind)
            with network.delaying(MARKER) as delay:
                writes.start(driver, handler, kind)
                delay.wait()
                assert observer.tasks.abort(task.id)
            assert handler.outcome() in REJECTED, kind
            handler.finish()
        observer.topic.publish("the first message")
        assert messages.next(WAIT) == "the first message"
    assert [kind for kind in STORED if writes.applied(observer, kind)] == []


def test_a_late_write_takes_effect_if_its_guard_is_still_held(
    client: str, launch: Launch, network: Network, observer: Observer
) -> None:
    observer.tasks.submit("a")
    driver = launch()
    driver.start("work", concurrency=1)
    handler = driver.scope("task")
    with observer.topic.subscribe() as messages:
        for kind in writes.kinds(client, *STORED, "publish"):
            with network.delaying(MARKER) as delay:
                writes.start(driver, handler, kind)
                delay.wait()
            assert handler.outcome() == "ok", kind
        assert messages.next(WAIT) == MARKER
    assert {writes.applied(observer, kind) for kind in writes.kinds(client, *STORED)} == {1}


def test_a_lock_inside_a_handler_does_not_replace_the_tasks_fence(
    launch: Launch, network: Network, observer: Observer
) -> None:
    task = observer.tasks.submit("a")
    driver = launch()
    driver.start("work", concurrency=1)
    driver.scope("task").start("lock")
    holder = driver.scope("lock")
    holder.call("put", key="k", value="in time")
    with network.delaying(MARKER) as delay:
        holder.start("put", key="k", value=MARKER)
        delay.wait()
        assert observer.tasks.abort(task.id)
    assert holder.outcome() in REJECTED
    assert observer.map.get("k") == "in time"
