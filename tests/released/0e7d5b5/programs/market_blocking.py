"""Uses the blocking client. `ATOMIX_URL` names a server, and the argument is an unused path."""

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
    AtomixError,
    Attempt,
    AttemptWithin,
    Change,
    Claim,
    Client,
    Closed,
    Codec,
    Conflict,
    Contender,
    Dead,
    Deferred,
    Denied,
    Duration,
    Election,
    Fenced,
    Grant,
    Group,
    Guard,
    Lagged,
    Leader,
    Lock,
    Lost,
    Map,
    MapWithin,
    Member,
    Membership,
    NotAcquired,
    NotDone,
    Number,
    NumberWithin,
    QueueSettings,
    ResultLost,
    Retry,
    Semaphore,
    Submitted,
    Task,
    TaskCounts,
    TaskQueue,
    TaskQueueWithin,
    Topic,
    TopicWithin,
    Transaction,
    Unavailable,
    Undecodable,
    Unknown,
    Unmet,
    Value,
    ValueWithin,
    Versioned,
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


def encodings(atomix: Client) -> None:
    path = f"{AT}/encoded"
    for kind, value, data in ENCODINGS:
        atomix.value(path, kind).set(value)
        assert stored(f"values/value{path}") == data, kind
        assert atomix.value(path, kind).get() == value, kind
    atomix.value(path).set({"cents": 3, "later_field": 1})
    assert atomix.value(path, Price).get() == Price(3)
    with raises(Undecodable):
        atomix.value(path, int).get()
    with raises(TypeError):
        atomix.value(path).set(object())
    keys: list[tuple[Any, object]] = [("7", "7"), (7, 7), (Place("north", 2), ["north", 2])]
    for number, (key, data) in enumerate(keys):
        atomix.map(f"{path}/{number}", key=type(key)).put(key, 1)
        assert stored(f"maps/entries{path}/{number}?json_key=true")["entries"][0]["key"] == data


def maps(atomix: Client) -> None:
    prices: Map[str, int] = atomix.map(path=f"{AT}/prices", type=int, key=str)
    assert prices.get(key="tea", default=0) == 0
    version = prices.put(key="tea", value=3, ttl=HOUR)
    assert prices.get_versioned(key="tea") == Versioned(value=3, version=version)
    assert prices.renew(key="tea", ttl=600) and 0 < (prices.ttl(key="tea") or 0) < 700
    assert prices.persist(key="tea") and prices.ttl("tea") == math.inf
    assert not prices.put_if_absent(key="tea", value=4, ttl=HOUR)
    assert prices.replace_if(key="tea", value=4, version=version, ttl=HOUR)
    assert not prices.remove_if(key="tea", version=version)
    assert prices.update(key="cake", change=lambda old: (old or 0) + 5, ttl=HOUR) == 5
    assert [cents for _, cents in prices.items(prefix="t")] == [4]
    assert [key for key, _ in prices.items(start="a", stop="z", reverse=True)] == ["tea", "cake"]

    changes: Watch[Change[str, int]] = prices.watch(prefix="t", current_first=True).open()
    assert changes.next(timeout=WAIT) == Change(kind="added", key="tea", value=4, old=None)
    view: View[str, int] = prices.view(prefix="t")
    with view, prices.watch_key(key="cake", current_first=False) as cake:
        assert view.copy() == {"tea": 4} and not view.is_stale
        prices.put("tea", 6)
        while view["tea"] != 6:
            assert view.changed(timeout=WAIT)
        assert prices.remove(key="cake")
        assert cake.next(WAIT) == Change("removed", "cake", None, 5)
    for change in changes:
        assert change == Change("updated", "tea", 6, 4)
        changes.close()
    prices.clear()
    assert not prices.contains_key(key="tea")


def variables(atomix: Client) -> None:
    motto: Value[str] = atomix.value(path=f"{AT}/motto", type=str)
    version = motto.set(value="fresh", ttl=HOUR)
    assert motto.get_versioned() == Versioned("fresh", version)
    assert not motto.set_if_absent(value="old", ttl=HOUR)
    assert motto.replace_if(value="cheap", version=version, ttl=HOUR)
    assert not motto.remove_if(version=version)
    assert motto.update(change=lambda old: f"{old}!", ttl=HOUR) == "cheap!"
    assert motto.renew(ttl=HOUR) and motto.persist() and motto.ttl() == math.inf
    with motto.watch() as mottos:
        assert mottos.next(WAIT) == "cheap!"
        motto.clear()
        assert mottos.next(WAIT) is None and motto.get(default="none") == "none"

    visits: Number = atomix.number(path=f"{AT}/visits")
    visits.set(value=2**60)
    assert (visits.add(), visits.add(delta=-1)) == (2**60 + 1, 2**60)
    assert visits.compare_and_set(expected=2**60, value=7) and not visits.compare_and_set(0, 1)
    with visits.watch() as counts:
        assert counts.next(WAIT) == visits.get() == 7
        with raises(TimeoutError):
            counts.next(0)


def locks(atomix: Client) -> None:
    lock: Lock = atomix.lock(path=f"{AT}/lock", timeout=WAIT)
    till = atomix.number(f"{AT}/till")
    with lock as guard:
        guard.check(need=0.001)
        assert guard.is_valid and guard.valid_for > 0 and not guard.lost(timeout=0)
        [holder] = lock.holders()
        assert holder == Contender(session=holder.session, token=guard.token, is_revoked=False)
        assert lock.waiters() == [] and lock.try_acquire() is None
        with raises(NotAcquired, "held"):
            lock.acquire(timeout=0)
    with raises(Lost):
        guard.check()
    later: Guard = lock.acquire()
    assert later.token > guard.token and later.path == lock.path
    assert till.fenced(guard=later).add() == 1
    with raises(Fenced, "fenced"):
        till.fenced(guard).add()
    with raises(Fenced):
        with atomix.transaction() as transaction:
            transaction.require_held(guard=guard)
            till.within(transaction).add()
    later.release()
    reading: Claim[Grant] = lock.shared()
    with reading, lock.shared():
        assert lock.try_acquire() is None
    scales: Semaphore = atomix.semaphore(path=f"{AT}/scales", permits=3, timeout=WAIT)
    with scales, scales.many(count=2):
        assert scales.try_acquire() is None


def elections_and_groups(atomix: Client) -> None:
    election: Election[str] = atomix.election(path=f"{AT}/election", type=str)
    assert election.leader() is None
    with election.lead(data="a:1", timeout=WAIT) as first, election.watch() as leaders:
        leader = leaders.next(WAIT)
        assert leader and leader == Leader(session=leader.session, token=first.token, data="a:1")
    for term in election.terms(data="b:1"):
        assert term.token > first.token
        break
    group: Group[int] = atomix.group(path=f"{AT}/traders", type=int)
    claim: Claim[Membership[int]] = group.join(data=1, id="ada", timeout=WAIT)
    with claim as member, group.watch() as lists:
        assert lists.next(WAIT) == [Member(id="ada", is_alive=True, data=1)]
        member.set_data(data=2)
        assert group.members() == [Member(member.id, True, 2)]


def tasks(atomix: Client) -> None:
    orders: TaskQueue[str] = atomix.task_queue(path=f"{AT}/orders", type=str)
    settings = QueueSettings(
        attempts=2, patience=600, time_limit=900, backoff=(0.01, 0.02), capacity=9, rate_limit=(100, 1)
    )
    orders.configure(settings=settings)
    assert orders.settings() == settings
    orders.pause()
    order = orders.submit(task="tea", priority=3, key="k", group="g", headers={"trace": "7"})
    assert orders.submit("cake", key="k", rerun=False) == Submitted(id=order.id, is_new=False)
    delayed = orders.submit("cake", delay=HOUR)
    assert orders.counts() == TaskCounts(due=1, delayed=1, in_hand=0, dead=0, is_paused=True)
    assert orders.get_by_key(key="k") == Task(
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
    assert orders.cancel(id=delayed.id) and orders.take(timeout=0) is None
    orders.resume()

    attempt = orders.take(WAIT)
    assert attempt
    attempt.release()
    attempt = orders.take(WAIT)
    assert attempt and (attempt.id, attempt.data, attempt.number) == (order.id, "tea", 1)
    assert (attempt.key, attempt.group, attempt.headers) == ("k", "g", {"trace": "7"})
    attempt.extend(by=700)
    attempt.fail(error=Dead("sold out"))
    assert [task.error for task in orders.list(state="dead")] == ["sold out"]
    assert orders.revive(id=order.id) and not orders.discard(id=order.id)
    assert orders.cancel_by_key(key="k") and orders.get(id=order.id) is None


def workers(atomix: Client) -> None:
    bills = atomix.task_queue(f"{AT}/bills", int)
    revenue = atomix.number(f"{AT}/revenue")

    def book(attempt: Attempt[int]) -> None:
        if not attempt.is_last:
            raise Retry(reason="the till is busy", after=0.01)
        worker.stop()
        with atomix.transaction() as transaction:
            revenue.within(transaction).add(attempt.data)
            completion: AttemptWithin = attempt.within(transaction=transaction)
            completion.done()

    def close_market(attempt: Attempt[int]) -> None:
        assert not attempt.is_stopping
        attempt.done()
        os.kill(os.getpid(), signal.SIGTERM)

    bills.configure(QueueSettings(attempts=2))
    bills.submit(5)
    worker: Worker[int] = bills.worker(handler=book, concurrency=2, grace=WAIT)
    worker.run()
    bills.submit(0)
    bills.work(handler=close_market, concurrency=1, grace=WAIT)
    assert revenue.get() == 5 and bills.counts() == TaskCounts(0, 0, 0, 0, False)


def transactions(atomix: Client) -> None:
    stock = atomix.map(f"{AT}/stock", int)
    last = atomix.value(f"{AT}/last", str)
    sold = atomix.number(f"{AT}/sold")
    parcels = atomix.task_queue(f"{AT}/parcels", str)
    news: Topic[str] = atomix.topic(path=f"{AT}/news", type=str)

    def sell(transaction: Transaction) -> tuple[Deferred[int], Deferred[Submitted]]:
        entries: MapWithin[str, int] = stock.within(transaction=transaction)
        entries.require_absent(key="cake")
        entries.put(key="tea", value=entries.get(key="tea", default=9) - 2, ttl=HOUR)
        value: ValueWithin[str] = last.within(transaction=transaction)
        value.require_absent()
        value.set(value="tea", ttl=HOUR)
        number: NumberWithin = sold.within(transaction=transaction)
        number.set(value=10)
        assert (value.get(), number.get()) == ("tea", 10)
        topic: TopicWithin[str] = news.within(transaction=transaction)
        topic.publish(message="sold")
        queue: TaskQueueWithin[str] = parcels.within(transaction=transaction)
        parcel = queue.submit(task="tea", delay=HOUR, priority=1, key="k", rerun=True, group="g", headers={})
        return number.add(delta=2), parcel

    outdated = atomix.transaction()
    assert stock.within(outdated).get("tea") is None
    with news.subscribe(on_gap=lambda: None) as messages:
        news.publish(message="open")
        total, parcel = atomix.transact(function=sell)
        assert [messages.next(WAIT), messages.next(WAIT)] == ["open", "sold"]
    with raises(Conflict):
        outdated.commit()
    with raises(Unmet):
        atomix.transact(sell)

    tea = stock.get_versioned("tea")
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
    assert (closure.commit() or 0) > tea.version and by_id.get() and not by_key.get()
    assert (stock.get("tea"), last.get()) == (None, None)


def unanswered_addition(path: str) -> Unknown:
    """Sends a write to a socket that never answers."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        with Client(f"127.0.0.1:{silent.getsockname()[1]}", timeout=0.2) as client:
            with raises(Unavailable):
                client.number(path).get()
            while True:
                try:
                    client.number(path).add()
                except Unknown as error:
                    return error
                except Unavailable:
                    # On a busy machine, the timeout can pass before the write is sent.
                    continue


def errors(atomix: Client) -> None:
    for refusal in (Closed, Conflict, Denied, Fenced, NotAcquired, Unavailable, Unmet):
        assert issubclass(refusal, NotDone)
    for other in (Lagged, Lost, ResultLost, Undecodable, Unknown):
        assert issubclass(other, AtomixError) and not issubclass(other, NotDone)
    path = f"{AT}/retried"
    unknown = unanswered_addition(path)
    assert atomix.retry(error=unknown) == atomix.retry(unknown) == 1
    with raises(NotDone, "wrong-kind"):
        atomix.map(path).put("a", 1)
    stranger = Client(urls=[URL], token="atx_wrong", token_file=None, ca=None, cert=None, key=None)
    with raises(Denied):
        stranger.number(path).add()
    stranger.close()
    with raises(Closed):
        stranger.number(path).add()
    with raises(ValueError):
        atomix.map("/a//b")


def main() -> None:
    with Client(timeout=WAIT, session_timeout=WAIT, label="market") as atomix:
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
            part(atomix)


if __name__ == "__main__":
    main()
