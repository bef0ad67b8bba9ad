"""Watches start when they are created, and views show only states that the map really had."""

from functools import partial
from typing import Any

import pytest

from atomix_client import Closed, Lagged, NotDone, Synced
from atomix_client.aio import Client, Watch
from pytest_atomix import Faults
from tests.support.servers import WAIT, Dev, cli
from tests.support.tasks import sleep, together, until


async def test_a_watch_has_the_events_before_its_first_read(atomix: Client, path: str) -> None:
    topic, table = atomix.topic(f"{path}/t", int), atomix.map(path, int)
    messages, changes, one = await topic.subscribe(), await table.watch(), await table.watch_key("a")
    await topic.publish(1)
    await table.put("a", 2)
    assert [await messages.next(WAIT), (await changes.next(WAIT)).value, (await one.next(WAIT)).value] == [
        1,
        2,
        2,
    ]
    unopened = table.watch(current_first=True)
    async for change in unopened:
        assert change.value == 2
        break
    await until(lambda: unopened.is_stale)


async def test_a_loop_can_continue_after_a_gap(far: Client, faults: Faults, path: str) -> None:
    messages = far.topic(path, int).subscribe()

    async def read() -> None:
        with pytest.raises(Lagged):
            async for _ in messages:
                pytest.fail("nothing was published")

    async def interrupt() -> None:
        await until(lambda: not messages.is_stale)
        faults.break_streams()

    await together(read, interrupt)
    await far.topic(path, int).publish(1)
    assert await messages.next(WAIT) == 1


async def test_a_view_answers_during_an_outage_but_not_after_its_end(
    atomix: Client, dev: Dev, far: Client, faults: Faults, path: str
) -> None:
    await atomix.map(path, int).put("a", 1)
    waiting = await far.map(path, int).view().open()
    with faults.outage():
        assert waiting.is_stale and waiting == {"a": 1}
        await far.close()
    deleted = await atomix.map(path, int).view().open()
    cli(f"delete {path} --force --cluster {dev.address}")
    await until(lambda: deleted.is_stale)
    for view, error in ((waiting, Closed), (deleted, NotDone)):
        for read in (view.copy, view.__len__, view.__iter__, partial(view.get, "a")):
            with pytest.raises(error):
                read()


@pytest.mark.parametrize("size", [300, 1100])
async def test_a_view_shows_whole_transactions(atomix: Client, path: str, size: int) -> None:
    routes = atomix.map(path, int, key=int)

    async def replace(*generations: int) -> None:
        for generation in generations:
            async with atomix.transaction() as txn:
                routes.within(txn).clear()
                for key in range(size):
                    routes.within(txn).put(key, generation)

    async def read() -> None:
        async with routes.view() as view:
            seen = None
            while seen != {4}:
                table = view.copy()
                seen = set(table.values())
                assert len(table) == size and len(seen) == 1
                await sleep(0.01)

    await replace(0)
    await together(lambda: replace(1, 2, 3, 4), read)


async def apply_until_synced(watch: Watch[Any], copy: dict[Any, int]) -> dict[Any, int]:
    while not isinstance(change := await watch.next(WAIT), Synced):
        assert change.old == copy.pop(change.key, None)
        if change.kind != "removed":
            copy[change.key] = change.value
    return copy


async def test_a_syncing_watch_says_when_its_copy_is_complete(
    atomix: Client, far: Client, faults: Faults, path: str
) -> None:
    table, watched = atomix.map(path, int), far.map(path, int)
    await table.put("a", 1)
    await table.put("b", 2)
    watches = [
        await watched.watch(syncing=True),
        await watched.watch_key("a", syncing=True),
        await watched.watch(prefix="c", syncing=True),
    ]
    copies = [await apply_until_synced(watch, {}) for watch in watches]
    assert copies == [{"a": 1, "b": 2}, {"a": 1}, {}]
    with faults.outage():
        await table.remove("a")
        await table.put("c", 3)
    copies = [await apply_until_synced(*pair) for pair in zip(watches, copies, strict=True)]
    assert copies == [{"b": 2, "c": 3}, {}, {"c": 3}]
    await table.put("a", 4)
    assert [(await watch.next(WAIT)).kind for watch in watches[:2]] == ["added", "added"]


async def test_a_syncing_watch_marks_a_state_that_the_map_had(atomix: Client, path: str) -> None:
    routes = atomix.map(path, int, key=int)

    async def replace(*generations: int) -> None:
        for generation in generations:
            async with atomix.transaction() as txn:
                routes.within(txn).clear()
                for key in range(1100):
                    routes.within(txn).put(key, generation)

    async def read() -> None:
        async with routes.watch(syncing=True) as watch:
            copy = await apply_until_synced(watch, {})
        assert len(copy) == 1100 and len(set(copy.values())) == 1

    await replace(0)
    await together(lambda: replace(1, 2), read)
