"""Uses the asyncio client. `ATOMIX_URL` names a server, and the argument is an unused path."""

import asyncio
import json
import math
import os
import signal
import socket
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID

from pydantic import BaseModel, Field

from atomix_client import (
    AsyncClient,
    AtomixError,
    Change,
    Closed,
    Codec,
    Conflict,
    Contender,
    Dead,
    Deferred,
    Denied,
    Duration,
    Fenced,
    Lagged,
    Leader,
    Lost,
    Member,
    NotAcquired,
    NotDone,
    QueueSettings,
    ResultLost,
    Retry,
    Submitted,
    Task,
    TaskCounts,
    Unavailable,
    Undecodable,
    Unknown,
    Unmet,
    Versioned,
)
from atomix_client.aio import (
    Attempt,
    AttemptWithin,
    Claim,
    Client,
    Election,
    Grant,
    Group,
    Guard,
    Lock,
    Map,
    MapWithin,
    Membership,
    Number,
    NumberWithin,
    Semaphore,
    TaskQueue,
    TaskQueueWithin,
    Topic,
    TopicWithin,
    Transaction,
    Value,
    ValueWithin,
    View,
    Watch,
    Worker,
)

URL = os.environ["ATOMIX_URL"]
AT = sys.argv[1]
WAIT = 60
HOUR: Duration = timedelta(hours=1)


@dataclass
class Price:
    cents: int
    note: str | None = None


class Size(Enum):
    LARGE = "large"


class Place(NamedTuple):
    hall: str
    row: int


class Stock(TypedDict):
    boxes: int


class Trader(BaseModel):
    full_name: str = Field(alias="fullName")


ENCODINGS: list[tuple[Any, object, object]] = [
    (None, {"a": [1, 0.5, True, None]}, {"a": [1, 0.5, True, None]}),
    (str, "Ünïcödé", "Ünïcödé"),
    (int, 2**63 - 1, 9223372036854775807),
    (bytes, b"\x00\xff", [0, 255]),
    (Price, Price(3), {"cents": 3, "note": None}),
    (Size, Size.LARGE, "large"),
    (Place, Place("north", 2), ["north", 2]),
    (Stock, {"boxes": 4}, {"boxes": 4}),
    (Trader, Trader(fullName="Ada"), {"fullName": "Ada"}),
    (set[int], {2, 10}, [10, 2]),
    (dict[int, tuple[str, ...]], {7: ("a",)}, {"7": ["a"]}),
    (list[Literal["free"] | Price], ["free", Price(1)], ["free", {"cents": 1, "note": None}]),
    (datetime, datetime(2027, 1, 2, 3, tzinfo=timezone.utc), "2027-01-02T03:00:00+00:00"),
    (tuple[date, time], (date(2027, 1, 2), time(3, 4)), ["2027-01-02", "03:04:00"]),
    (tuple[Decimal, Path], (Decimal("1.50"), Path("a/b")), ["1.50", "a/b"]),
    (UUID, UUID(int=7), "00000000-0000-0000-0000-000000000007"),
    (Codec(encode=bytes.hex, decode=bytes.fromhex), b"\x00\xff", "00ff"),
]
"""The type of a handle, a value, and the JSON that the cluster stores for it."""


@contextmanager
def raises(kind: type[Exception], code: str | None = None) -> Iterator[None]:
    try:
        yield
    except kind as error:
        assert code is None or (isinstance(error, AtomixError) and error.code == code), error
    else:
        raise AssertionError(f"no {kind.__name__}")


def stored(route: str) -> Any:
    """Reads without the package, as a program in another language does."""
    with closing(HTTPConnection(URL.removeprefix("http://"), timeout=WAIT)) as connection:
        connection.request("GET", f"/v1/{route}")
        return json.load(connection.getresponse())


async def encodings(atomix: Client) -> None:
    path = f"{AT}/encoded"
    for kind, value, data in ENCODINGS:
        await atomix.value(path, kind).set(value)
        assert stored(f"values/value{path}") == data, kind
        assert await atomix.value(path, kind).get() == value, kind
    await atomix.value(path).set({"cents": 3, "later_field": 1})
    assert await atomix.value(path, Price).get() == Price(3)
    with raises(Undecodable):
        await atomix.value(path, int).get()
    with raises(TypeError):
        await atomix.value(path).set(object())
    keys: list[tuple[Any, object]] = [("7", "7"), (7, 7), (Place("north", 2), ["north", 2])]
    for number, (key, data) in enumerate(keys):
        await atomix.map(f"{path}/{number}", key=type(key)).put(key, 1)
        assert stored(f"maps/entries{path}/{number}?json_key=true")["entries"][0]["key"] == data


async def maps(atomix: Client) -> None:
    prices: Map[str, int] = atomix.map(path=f"{AT}/prices", type=int, key=str)
    assert await prices.get(key="tea", default=0) == 0
    version = await prices.put(key="tea", value=3, ttl=HOUR)
    assert await prices.get_versioned(key="tea") == Versioned(value=3, version=version)
    assert await prices.renew(key="tea", ttl=600) and 0 < (await prices.ttl(key="tea") or 0) < 700
    assert await prices.persist(key="tea") and await prices.ttl("tea") == math.inf
    assert not await prices.put_if_absent(key="tea", value=4, ttl=HOUR)
    assert await prices.replace_if(key="tea", value=4, version=version, ttl=HOUR)
    assert not await prices.remove_if(key="tea", version=version)
    assert await prices.update(key="cake", change=lambda old: (old or 0) + 5, ttl=HOUR) == 5
    assert [cents async for _, cents in prices.items(prefix="t")] == [4]
    assert [key async for key, _ in prices.items(start="a", stop="z", reverse=True)] == ["tea", "cake"]

    changes: Watch[Change[str, int]] = await prices.watch(prefix="t", current_first=True).open()
    assert await changes.next(timeout=WAIT) == Change(kind="added", key="tea", value=4, old=None)
    view: View[str, int] = prices.view(prefix="t")
    async with view, prices.watch_key(key="cake", current_first=False) as cake:
        assert view.copy() == {"tea": 4} and not view.is_stale
        await prices.put("tea", 6)
        while view["tea"] != 6:
            assert await view.changed(timeout=WAIT)
        assert await prices.remove(key="cake")
        assert await cake.next(WAIT) == Change("removed", "cake", None, 5)
    async for change in changes:
        assert change == Change("updated", "tea", 6, 4)
        changes.close()
    await prices.clear()
    assert not await prices.contains_key(key="tea")


async def variables(atomix: Client) -> None:
    motto: Value[str] = atomix.value(path=f"{AT}/motto", type=str)
    version = await motto.set(value="fresh", ttl=HOUR)
    assert await motto.get_versioned() == Versioned("fresh", version)
    assert not await motto.set_if_absent(value="old", ttl=HOUR)
    assert await motto.replace_if(value="cheap", version=version, ttl=HOUR)
    assert not await motto.remove_if(version=version)
    assert await motto.update(change=lambda old: f"{old}!", ttl=HOUR) == "cheap!"
    assert await motto.renew(ttl=HOUR) and await motto.persist() and await motto.ttl() == math.inf
    async with motto.watch() as mottos:
        assert await mottos.next(WAIT) == "cheap!"
        await motto.clear()
        assert await mottos.next(WAIT) is None and await motto.get(default="none") == "none"

    visits: Number = atomix.number(path=f"{AT}/visits")
    await visits.set(value=2**60)
    assert (await visits.add(), await visits.add(delta=-1)) == (2**60 + 1, 2**60)
    assert await visits.compare_and_set(expected=2**60, value=7) and not await visits.compare_and_set(0, 1)
    async with visits.watch() as counts:
        assert await counts.next(WAIT) == await visits.get() == 7
        with raises(TimeoutError):
            await counts.next(0)


async def locks(atomix: Client) -> None:
    lock: Lock = atomix.lock(path=f"{AT}/lock", timeout=WAIT)
    till = atomix.number(f"{AT}/till")
    async with lock as guard:
        guard.check(need=0.001)
        assert guard.is_valid and guard.valid_for > 0 and not await guard.lost(timeout=0)
        [holder] = await lock.holders()
        assert holder == Contender(session=holder.session, token=guard.token, is_revoked=False)
        assert await lock.waiters() == [] and await lock.try_acquire() is None
        with raises(NotAcquired, "held"):
            await lock.acquire(timeout=0)
    with raises(Lost):
        guard.check()
    later: Guard = await lock.acquire()
    assert later.token > guard.token and later.path == lock.path
    assert await till.fenced(guard=later).add() == 1
    with raises(Fenced, "fenced"):
        await till.fenced(guard).add()
    with raises(Fenced):
        async with atomix.transaction() as transaction:
            transaction.require_held(guard=guard)
            till.within(transaction).add()
    await later.release()
    reading: Claim[Grant] = lock.shared()
    async with reading, lock.shared():
        assert await lock.try_acquire() is None
    scales: Semaphore = atomix.semaphore(path=f"{AT}/scales", permits=3, timeout=WAIT)
    async with scales, scales.many(count=2):
        assert await scales.try_acquire() is None


async def elections_and_groups(atomix: Client) -> None:
    election: Election[str] = atomix.election(path=f"{AT}/election", type=str)
    assert await election.leader() is None
    async with election.lead(data="a:1", timeout=WAIT) as first, election.watch() as leaders:
        leader = await leaders.next(WAIT)
        assert leader and leader == Leader(session=leader.session, token=first.token, data="a:1")
    async for term in election.terms(data="b:1"):
        assert term.token > first.token
        break
    group: Group[int] = atomix.group(path=f"{AT}/traders", type=int)
    claim: Claim[Membership[int]] = group.join(data=1, id="ada", timeout=WAIT)
    async with claim as member, group.watch() as lists:
        assert await lists.next(WAIT) == [Member(id="ada", is_alive=True, data=1)]
        await member.set_data(data=2)
        assert await group.members() == [Member(member.id, True, 2)]


async def tasks(atomix: Client) -> None:
    orders: TaskQueue[str] = atomix.task_queue(path=f"{AT}/orders", type=str)
    settings = QueueSettings(
        attempts=2, patience=600, time_limit=900, backoff=(0.01, 0.02), capacity=9, rate_limit=(100, 1)
    )
    await orders.configure(settings=settings)
    assert await orders.settings() == settings
    await orders.pause()
    order = await orders.submit(task="tea", priority=3, key="k", group="g", headers={"trace": "7"})
    assert await orders.submit("cake", key="k", rerun=False) == Submitted(id=order.id, is_new=False)
    delayed = await orders.submit("cake", delay=HOUR)
    assert await orders.counts() == TaskCounts(due=1, delayed=1, in_hand=0, dead=0, is_paused=True)
    assert await orders.get_by_key(key="k") == Task(
        id=order.id,
        data="tea",
        state="waiting",
        attempts=0,
        priority=3,
        key="k",
        group="g",
        headers={"trace": "7"},
        error=None,
    )
    assert await orders.cancel(id=delayed.id) and await orders.take(timeout=0) is None
    await orders.resume()

    attempt = await orders.take(WAIT)
    assert attempt
    await attempt.release()
    attempt = await orders.take(WAIT)
    assert attempt and (attempt.id, attempt.data, attempt.number) == (order.id, "tea", 1)
    assert (attempt.key, attempt.group, attempt.headers) == ("k", "g", {"trace": "7"})
    await attempt.extend(by=700)
    await attempt.fail(error=Dead("sold out"))
    assert [task.error async for task in orders.list(state="dead")] == ["sold out"]
    assert await orders.revive(id=order.id) and not await orders.discard(id=order.id)
    assert await orders.cancel_by_key(key="k") and await orders.get(id=order.id) is None


async def workers(atomix: Client) -> None:
    bills = atomix.task_queue(f"{AT}/bills", int)
    revenue = atomix.number(f"{AT}/revenue")

    async def book(attempt: Attempt[int]) -> None:
        if not attempt.is_last:
            raise Retry(reason="the till is busy", after=0.01)
        worker.stop()
        async with atomix.transaction() as transaction:
            revenue.within(transaction).add(attempt.data)
            completion: AttemptWithin = attempt.within(transaction=transaction)
            completion.done()

    async def close_market(attempt: Attempt[int]) -> None:
        assert not attempt.is_stopping
        await attempt.done()
        os.kill(os.getpid(), signal.SIGTERM)

    await bills.configure(QueueSettings(attempts=2))
    await bills.submit(5)
    worker: Worker[int] = bills.worker(handler=book, concurrency=2, grace=WAIT)
    await worker.run()
    await bills.submit(0)
    await bills.work(handler=close_market, concurrency=1, grace=WAIT)
    assert await revenue.get() == 5 and await bills.counts() == TaskCounts(0, 0, 0, 0, False)


async def transactions(atomix: Client) -> None:
    stock = atomix.map(f"{AT}/stock", int)
    last = atomix.value(f"{AT}/last", str)
    sold = atomix.number(f"{AT}/sold")
    parcels = atomix.task_queue(f"{AT}/parcels", str)
    news: Topic[str] = atomix.topic(path=f"{AT}/news", type=str)

    async def sell(transaction: Transaction) -> tuple[Deferred[int], Deferred[Submitted]]:
        entries: MapWithin[str, int] = stock.within(transaction=transaction)
        entries.require_absent(key="cake")
        entries.put(key="tea", value=await entries.get(key="tea", default=9) - 2, ttl=HOUR)
        value: ValueWithin[str] = last.within(transaction=transaction)
        value.require_absent()
        value.set(value="tea", ttl=HOUR)
        number: NumberWithin = sold.within(transaction=transaction)
        number.set(value=10)
        assert (await value.get(), await number.get()) == ("tea", 10)
        topic: TopicWithin[str] = news.within(transaction=transaction)
        topic.publish(message="sold")
        queue: TaskQueueWithin[str] = parcels.within(transaction=transaction)
        parcel = queue.submit(task="tea", delay=HOUR, priority=1, key="k", rerun=True, group="g", headers={})
        return number.add(delta=2), parcel

    outdated = atomix.transaction()
    assert await stock.within(outdated).get("tea") is None
    async with news.subscribe(on_gap=lambda: None) as messages:
        await news.publish(message="open")
        total, parcel = await atomix.transact(function=sell)
        assert [await messages.next(WAIT), await messages.next(WAIT)] == ["open", "sold"]
    with raises(Conflict):
        await outdated.commit()
    with raises(Unmet):
        await atomix.transact(sell)

    tea = await stock.get_versioned("tea")
    assert tea and total.get() == 12
    closure = atomix.transaction()
    stock.within(closure).require_present(key="tea")
    stock.within(closure).require_value(key="tea", value=7)
    stock.within(closure).require_version(key="tea", version=tea.version)
    last.within(closure).require_value(value="tea")
    last.within(closure).require_version(version=tea.version)
    sold.within(closure).require_value(value=12)
    stock.within(closure).remove(key="tea")
    stock.within(closure).clear()
    last.within(closure).clear()
    by_id = parcels.within(closure).cancel(id=parcel.get().id)
    by_key = parcels.within(closure).cancel_by_key(key="k")
    assert (await closure.commit() or 0) > tea.version and by_id.get() and not by_key.get()
    assert (await stock.get("tea"), await last.get()) == (None, None)


async def unanswered_addition(path: str) -> Unknown:
    """Sends a write to a socket that never answers."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with Client(f"127.0.0.1:{silent.getsockname()[1]}", timeout=0.2) as client:
            with raises(Unavailable):
                await client.number(path).get()
            while True:
                try:
                    await client.number(path).add()
                except Unknown as error:
                    return error
                except Unavailable:
                    # On a busy machine, the timeout can pass before the write is sent.
                    continue


async def errors(atomix: Client) -> None:
    for refusal in (Closed, Conflict, Denied, Fenced, NotAcquired, Unavailable, Unmet):
        assert issubclass(refusal, NotDone)
    for other in (Lagged, Lost, ResultLost, Undecodable, Unknown):
        assert issubclass(other, AtomixError) and not issubclass(other, NotDone)
    path = f"{AT}/retried"
    unknown = await unanswered_addition(path)
    assert await atomix.retry(error=unknown) == await atomix.retry(unknown) == 1
    with raises(NotDone, "wrong-kind"):
        await atomix.map(path).put("a", 1)
    stranger = Client(urls=[URL], token="atx_wrong", token_file=None, ca=None, cert=None, key=None)
    with raises(Denied):
        await stranger.number(path).add()
    await stranger.close()
    with raises(Closed):
        await stranger.number(path).add()
    with raises(ValueError):
        atomix.map("/a//b")


async def main() -> None:
    async with AsyncClient(timeout=WAIT, session_timeout=WAIT, label="market") as atomix:
        for part in (
            encodings,
            maps,
            variables,
            locks,
            elections_and_groups,
            tasks,
            workers,
            transactions,
            errors,
        ):
            await part(atomix)


if __name__ == "__main__":
    asyncio.run(main())
