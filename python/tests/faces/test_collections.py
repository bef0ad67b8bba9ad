"""Sets, multimaps, plain queues, IDs and resized semaphores."""

import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

import pytest

from atomix_client import Conflict, Fenced, Lost, NotDone, ResultLost, SetChange, Unknown, Unmet, unfenced
from atomix_client.aio import Client, Guard
from pytest_atomix._faults import Faults
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev, cli
from tests.support.tasks import sleep, together, until


@dataclass
class Port:
    number: int
    secret: bytes = b"\xff"


async def test_a_set_reports_what_changed(atomix: Client, path: str) -> None:
    names = atomix.set(path, str)
    assert await names.is_empty() and not await names.contains("7") and not await names.remove("7")
    assert await names.add("7") and await names.add("a &+é") and not await names.add("7")
    assert await names.contains("7") and not await atomix.set(path).contains(7)
    assert [it async for it in names.values()] == ["7", "a &+é"] and await names.len() == 2
    assert not await names.add("7", ttl=3600) and not await names.add("7")
    assert 3000 < (await names.ttl("7") or 0) <= 3600
    assert await names.persist("7") and await names.ttl("7") == math.inf
    assert await names.renew("7", 3600) and not await names.renew("8", 3600) and await names.ttl("8") is None
    assert await names.remove("7")
    await names.clear()
    assert await names.is_empty()
    with pytest.raises(TypeError):
        await names.add(7)  # type: ignore[arg-type]


async def test_values_of_any_shape_are_found_again(atomix: Client, path: str) -> None:
    values, pairs = atomix.set(f"{path}/s"), atomix.multimap(f"{path}/m")
    async with values.watch() as changes:
        for value in ([1], {"$bytes": "AQ=="}, None, 1, 1.0, True, 2**70):
            assert (
                await values.add(value) and await values.contains(value) and await values.renew(value, 3600)
            )
            assert await changes.next(WAIT) == SetChange("added", value)
            assert await pairs.put("k", value) and await pairs.get("k") == [value]
            assert await pairs.contains("k", value) and await pairs.remove("k", value)
    digests = atomix.set(f"{path}/b", bytes)
    assert await digests.add(b"\xff") and await digests.contains(b"\xff")
    assert [it async for it in digests.values()] == [b"\xff"]


async def test_a_multimap_keeps_the_types_of_its_pairs(atomix: Client, path: str) -> None:
    ports = atomix.multimap(path, Port, key=int)
    assert await ports.get(1) == [] and await ports.remove_all(1) == []
    assert await ports.put(1, Port(443)) and await ports.put(1, Port(80), ttl=3600)
    assert await ports.put(2, Port(80)) and not await ports.put(1, Port(80))
    assert await ports.get(1) == [Port(80), Port(443)] and await ports.len() == 3
    assert await ports.contains(2, Port(80)) and await ports.contains_key(2)
    assert await ports.persist(1, Port(80)) and await ports.ttl(1, Port(80)) == math.inf
    assert await ports.remove_all(1) == [Port(80), Port(443)] and not await ports.contains_key(1)
    assert [it async for it in ports.pairs()] == [(2, Port(80))]
    assert await ports.renew(2, Port(80), 3600) and await ports.remove(2, Port(80))
    await ports.put(3, Port(1))
    with pytest.raises(ResultLost):
        await atomix.multimap(path, str, key=int).remove_all(3)
    assert await ports.is_empty()


async def test_a_key_with_many_values_is_read_and_removed_completely(atomix: Client, path: str) -> None:
    many = atomix.multimap(path, int)
    async with atomix.transaction() as txn:
        for value in range(1001):
            many.within(txn).put("k", value)
    assert await many.get("k") == await many.remove_all("k") == list(range(1001))
    assert await many.is_empty()


async def test_watches_report_the_differences_after_a_gap(far: Client, faults: Faults, path: str) -> None:
    names, pairs = far.set(f"{path}/s", str), far.multimap(f"{path}/m", int)
    await names.add("old")
    await pairs.put("k", 1)
    async with names.watch() as changes, pairs.watch_key("k", current_first=True) as of_key:
        await names.add("old", ttl=3600)
        await names.add("new")
        assert await changes.next(WAIT) == SetChange("added", "new")
        with faults.outage():
            faults.other.set(names.path).remove("old")
        assert await changes.next(WAIT) == SetChange("removed", "old")
        await names.clear()
        assert await changes.next(WAIT) == SetChange("removed", "new")
        await pairs.put("other", 2)
        await pairs.put("k", 3)
        assert [await of_key.next(WAIT) for _ in range(2)] == [SetChange("added", ("k", it)) for it in (1, 3)]


async def test_collections_take_part_in_transactions(atomix: Client, path: str) -> None:
    seen, tags, inbox = atomix.set(f"{path}/s", int), atomix.multimap(f"{path}/m"), atomix.queue(f"{path}/q")
    await seen.add(2)
    await inbox.push(b"first")
    async with atomix.transaction() as txn:
        assert not await seen.within(txn).contains(1) and await seen.within(txn).contains(2)
        seen.within(txn).add(1)
        seen.within(txn).add(2, ttl=3600)
        assert await seen.within(txn).contains(1)
        tags.within(txn).require_absent("k", 1)
        tags.within(txn).put("k", 1)
        popped = inbox.within(txn).pop()
        inbox.within(txn).push("second")
    assert popped.get() == b"first" and await inbox.peek() == "second"
    assert await tags.get("k") == [1] and (await seen.ttl(2) or math.inf) <= 3600

    txn = atomix.transaction()
    assert await seen.within(txn).contains(1)
    seen.within(txn).clear()
    assert not await seen.within(txn).contains(1)
    await seen.remove(1)
    with pytest.raises(Conflict):
        await txn.commit()
    with pytest.raises(Unmet):
        async with atomix.transaction() as txn:
            seen.within(txn).require_present(1)
            tags.within(txn).clear()
    assert await seen.len() == await tags.len() == 1


async def test_a_queue_returns_an_item_that_was_not_finished(atomix: Client, path: str) -> None:
    queue = atomix.queue(path, int)
    assert await queue.pop() is None and await queue.peek() is None and await queue.take(0) is None
    for item in range(3):
        await queue.push(item)
    assert await queue.pop() == 0
    first = await queue.take(WAIT)
    assert first and await queue.len() == 1
    with pytest.raises(ZeroDivisionError):
        async with first:
            raise ZeroDivisionError
    again, second = await queue.take(WAIT), await queue.take(WAIT)
    assert again and second and (again.data, again.attempts, second.data) == (1, 2, 2)
    async with again:
        assert await queue.is_empty()
    await second.fail()
    with pytest.raises(Lost):
        await second.done()
    await until(queue.len)
    assert await queue.pop() == 2 and await queue.is_empty()


async def test_an_item_that_the_application_never_saw_keeps_its_attempt(atomix: Client, path: str) -> None:
    queue = atomix.queue(path, int)
    await queue.push(1)
    unseen = await queue.take(WAIT)
    assert unseen
    # This is the state of a take that was interrupted just as its item arrived.
    unseen._holding.is_spent = False
    await unseen.release()
    again = await queue.take(WAIT)
    assert again and again.attempts == 1
    await again.done()


async def test_an_item_is_kept_through_renewals_and_returns_with_its_session(dev: Dev, path: str) -> None:
    async with Client(dev.url) as other:
        async with Client(dev.url, session_timeout=SHORT) as atomix:
            await atomix.queue(path).push(1)
            taken = await atomix.queue(path).take(WAIT)
            await sleep(SHORT / 2)
            assert taken and taken.is_valid and await other.queue(path).take(0.1) is None
        returned = await other.queue(path).take(WAIT)
        assert returned and returned.attempts == 2


async def test_a_lost_item_doesnt_delay_the_news_of_a_lost_task(dev: Dev, path: str) -> None:
    async with Client(dev.url, session_timeout=3600) as atomix:
        queue, jobs = atomix.queue(f"{path}/q"), atomix.task_queue(f"{path}/t")
        await queue.push(1)
        for number in range(2):
            await jobs.submit(number)
        other = await jobs.take(WAIT)
        item, attempt = await queue.take(WAIT), await jobs.take(WAIT)
        assert other and item and attempt
        cli(f"delete {queue.path} --force --timeout 1m --cluster {dev.address}")
        # Only a renewal reports a deletion, and releasing a task causes one.
        await other.release()
        assert await item.lost(WAIT)
        with unfenced():
            await jobs.abort(attempt.id)
        assert await attempt.lost(WAIT)


async def test_a_lost_item_stops_writes_until_the_next_one_replaces_it(atomix: Client, path: str) -> None:
    queue, other = atomix.queue(f"{path}/q"), atomix.queue(f"{path}/other")
    for item in range(2):
        await queue.push(item)
    lost = await queue.take(WAIT)
    assert lost
    lost._holding.lose("a test says so")
    with pytest.raises(Lost):
        await other.push(1)
    with pytest.raises(Lost):
        await other.take(0)
    following = await queue.take(WAIT)
    assert following
    await other.push(1)
    await following.done()
    assert await other.pop() == 1


async def test_a_write_whose_response_is_lost_reports_its_result(relay: Relay, path: str) -> None:
    async with Client(relay.url) as atomix:
        names, pairs = atomix.set(f"{path}/s"), atomix.multimap(f"{path}/m")
        queue, semaphore = atomix.queue(f"{path}/q"), atomix.semaphore(f"{path}/p")
        await semaphore.set_permits(1)
        for write, result in [
            (lambda: names.add(1), True),
            (lambda: names.add(1), False),
            (lambda: names.remove(1), True),
            (lambda: pairs.put("k", 1), True),
            (lambda: pairs.remove_all("k"), [1]),
            (lambda: queue.push(1), None),
            (queue.pop, 1),
            (lambda: semaphore.set_permits(2), 1),
        ]:
            relay.answers_to_lose = 1
            assert await write() == result  # type: ignore[no-untyped-call]
        assert await queue.is_empty()


async def test_an_unknown_write_can_be_resolved(far: Client, faults: Faults, path: str) -> None:
    faults.lose_responses(1)
    with pytest.raises(Unknown) as error:
        await far.set(path).add(1)
    assert await far.retry(error.value) is True


async def test_a_fenced_handle_of_an_earlier_holder_changes_nothing(atomix: Client, path: str) -> None:
    earlier = await atomix.lock(path).acquire()
    await earlier.release()

    def writes(guard: Guard) -> list[Callable[[], Awaitable[object]]]:
        names, pairs = atomix.set(f"{path}/s").fenced(guard), atomix.multimap(f"{path}/m").fenced(guard)
        queue = atomix.queue(f"{path}/q").fenced(guard)
        return [
            partial(names.add, 1),
            partial(names.renew, 1, 3600),
            partial(names.remove, 1),
            names.clear,
            partial(pairs.put, "k", 1),
            partial(pairs.remove_all, "k"),
            partial(queue.push, 1),
            queue.pop,
        ]

    async with atomix.lock(path) as guard:
        for write, late in zip(writes(guard), writes(earlier), strict=True):
            await write()
            with unfenced(), pytest.raises(Fenced):
                await late()


async def test_ids_increase_and_need_few_requests(atomix: Client, relay: Relay, path: str) -> None:
    async with Client(relay.url) as far:
        ids: list[int] = []

        async def generate() -> None:
            ids.append(await far.ids(path).next_id())

        relay.answers_to_lose = 1
        await together(*[generate] * 8)
        assert len(set(ids)) == 8 and len(relay.requests) < 8
        other = await atomix.ids(path).next_id()
        async with far.transaction():
            later = [await far.ids(path).next_id() for _ in range(4096)]
        assert max(ids) < later[0] < other < later[-1] and later == sorted(set(later) - {other})


async def test_ids_above_two_to_the_53_are_exact(relay: Relay, path: str) -> None:
    body = b'{"first":"%d","count":2}' % (2**60 + 1)
    head = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nAtomix-Form: tagged\r\n"
    relay.own_response = head + b"Content-Length: %d\r\n\r\n" % len(body) + body
    async with Client(relay.url) as atomix:
        assert [await atomix.ids(path).next_id() for _ in range(2)] == [2**60 + 1, 2**60 + 2]


async def test_a_semaphore_can_be_resized_while_it_is_held(atomix: Client, path: str) -> None:
    semaphore = atomix.semaphore(path, 1)
    assert await semaphore.available() == 1
    async with semaphore as permit:
        assert await semaphore.try_acquire() is None and await semaphore.set_permits(3) == 1
        async with semaphore:
            assert await semaphore.available() == 1
        assert await semaphore.set_permits(0) == 3 and permit.is_valid
    with pytest.raises(NotDone):
        await semaphore.acquire(timeout=WAIT)
