import math
from dataclasses import dataclass
from datetime import timedelta

import pytest

from atomix_client import Change, Closed, Conflict, Lagged, NotDone, Undecodable, Unmet, Versioned
from atomix_client.aio import Client, Transaction
from tests.support.relay import Relay
from tests.support.servers import WAIT
from tests.support.tasks import together, until


@dataclass
class Price:
    cents: int


async def test_a_map_has_types_versions_and_lifetimes(atomix: Client, path: str) -> None:
    prices = atomix.map(path, Price)
    assert await prices.get("tea", Price(0)) == Price(0)
    version = await prices.put("tea", Price(3), ttl=timedelta(hours=1))
    assert await prices.get_versioned("tea") == Versioned(Price(3), version)
    assert 0 < (await prices.ttl("tea") or 0) < 3601
    assert await prices.persist("tea") and await prices.ttl("tea") == math.inf
    assert not await prices.renew("cake", 5)
    assert not await prices.put_if_absent("tea", Price(4))
    assert await prices.replace_if("tea", Price(5), version=version)
    assert not await prices.remove_if("tea", version=version)
    with pytest.raises(Undecodable, match="expected int"):
        await atomix.map(path, int).get("tea")
    with pytest.raises(NotDone) as refusal:
        await atomix.number(path).add()
    assert refusal.value.code == "wrong-kind"
    assert await prices.remove("tea") and not await prices.contains_key("tea")


async def test_keys_and_paths_arrive_as_they_are(atomix: Client, path: str) -> None:
    table = atomix.map(f"{path[1:]}/a b?#%2F+é")
    keys = sorted(["", "7", "a+b &c=%", '"', "é\u2028\n"])
    async with table.watch() as changes:
        for key in keys:
            await table.put(key, None)
            assert (await changes.next(WAIT)).key == key
    assert [key async for key, _ in table.items()] == keys
    assert [key async for key, _ in table.items(prefix="a+")] == ["a+b &c=%"]
    with pytest.raises(NotDone):
        await table.put("k" * 100_000, 1)


async def test_ranges_and_views_cross_pages(atomix: Client, path: str) -> None:
    table = atomix.map(path, int, key=int)
    async with table.watch() as changes:
        async with atomix.transaction() as txn:
            for key in range(1200):
                table.within(txn).put(key, key)
        assert [(await changes.next(WAIT)).key for _ in range(1200)] == list(range(1200))
    assert [key async for key, _ in table.items(start=0, stop=3, reverse=True)] == [2, 1, 0]
    async with table.view() as view:
        assert view == {key: value async for key, value in table.items()} and len(view) == 1200
        await table.clear()
        assert await view.changed(WAIT)
        await until(lambda: not view)
    with pytest.raises(Closed):
        view.get(1)


async def test_values_and_numbers(atomix: Client, path: str) -> None:
    value = atomix.value(f"{path}/v", int)
    number = atomix.number(f"{path}/n")
    async with value.watch() as values, number.watch() as numbers:
        assert (await values.next(WAIT), await numbers.next(WAIT)) == (None, 0)
        # Concurrent updates could share a write, which a watch would report as one change.
        for _ in range(4):
            await value.update(lambda old: (old or 0) + 1)
        await value.clear()
        assert [await values.next(WAIT) for _ in range(5)] == [1, 2, 3, 4, None]
        assert await number.add(2**60) == await numbers.next(WAIT) == 2**60
        with pytest.raises(TimeoutError):
            await numbers.next(0)
    assert await value.set_if_absent(0) and await value.get(9) == 0
    assert not await number.compare_and_set(0, 1)
    await number.set(0)
    assert await number.compare_and_set(0, -1) and await number.get() == -1


async def test_watches_lose_nothing_silently_at_a_gap(atomix: Client, relay: Relay, path: str) -> None:
    table = atomix.map(path, int)
    topic = atomix.topic(f"{path}/news", str)
    for key in "abc":
        await table.put(key, 1)
    async with Client(relay.url) as far:
        changes = await far.map(path, int).watch().open()
        one = await far.map(path, int).watch_key("a", current_first=True).open()
        view = await far.map(path, int).view().open()
        news = await far.topic(topic.path, str).subscribe().open()
        relay.cut()
        await until(lambda: view.is_stale)
        await table.put("a", 2)
        await table.remove("b")
        await table.put("d", 4)
        assert view["a"] == 1
        relay.heal()
        expected = [
            Change("updated", "a", 2, 1),
            Change("removed", "b", None, 1),
            Change("added", "d", 4, None),
        ]
        assert [await changes.next(WAIT) for _ in expected] == expected
        assert [(await one.next(WAIT)).value for _ in range(2)] == [1, 2]
        await until(lambda: not view.is_stale)
        assert view == {"a": 2, "c": 1, "d": 4}
        with pytest.raises(Lagged):
            await news.next(WAIT)
        await topic.publish("back")
        async for message in news:
            assert message == "back"
            await far.close()


async def test_a_transaction_is_all_or_nothing(atomix: Client, path: str) -> None:
    orders = atomix.map(f"{path}/orders", str, key=int)
    count = atomix.number(f"{path}/count")
    last = atomix.value(f"{path}/last", int)
    jobs = atomix.task_queue(f"{path}/jobs", int)
    async with atomix.transaction() as txn:
        assert await orders.within(txn).get(7) is None and await last.within(txn).get() is None
        orders.within(txn).put(7, "tea", ttl=600)
        last.within(txn).set(7)
        total = count.within(txn).add(2)
        job = jobs.within(txn).submit(7, key="k", delay=600, priority=-1, headers={"a": "b"})
        atomix.topic(f"{path}/news").within(txn).publish(7)
        assert (await orders.within(txn).get(7), await count.within(txn).get()) == ("tea", 2)
    assert total.get() == 2 and job.get().is_new
    with pytest.raises(Unmet):
        async with atomix.transaction() as txn:
            orders.within(txn).require_absent(7)
            count.within(txn).add()
    with pytest.raises(KeyError):
        async with atomix.transaction() as txn:
            count.within(txn).add()
            raise KeyError
    async with atomix.transaction() as txn:
        count.within(txn).require_value(2)
        orders.within(txn).require_value(7, "tea")
        cancelled = jobs.within(txn).cancel(job.get().id)
    assert cancelled.get()


async def test_transactions_read_one_state_and_retry(atomix: Client, path: str) -> None:
    bank = atomix.map(path, int)

    async def transfer(txn: Transaction) -> None:
        accounts = bank.within(txn)
        accounts.put("a", await accounts.get("a", 0) - 1)
        accounts.put("b", await accounts.get("b", 0) + 1)

    outdated = bank.within(atomix.transaction())
    await outdated.get("a")
    await together(*[lambda: atomix.transact(transfer)] * 4)
    assert [pair async for pair in bank.items()] == [("a", -4), ("b", 4)]
    with pytest.raises(Conflict):
        await outdated.get("b")


async def test_a_forgotten_client_and_its_watch_close_their_sockets(relay: Relay, path: str) -> None:
    number = Client(relay.url).number(path)
    watch = await number.watch().open()
    await number.get()
    feed = watch._opened()
    transport = number._link.local.transport
    del number, watch
    await until(lambda: feed.is_stale and not transport._pool.idle)
