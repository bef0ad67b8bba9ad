"""What only Python's journals do. `tests/clients` has the guarantees that all clients share."""

from dataclasses import dataclass
from datetime import timedelta

import pytest

from atomix_client import Dropped, Moved, NotDone, Page, Undecodable, UnknownPosition, Unmet
from atomix_client.aio import Client, Journal, Transaction
from pytest_atomix import Faults

DAY = timedelta(days=1)


@dataclass
class Usage:
    cents: int
    proof: bytes = b"\xff"


async def usage_at(atomix: Client, path: str) -> Journal[Usage]:
    journal = atomix.journal(path, Usage)
    await journal.create(max_age=DAY, max_bytes=2**20, when_full="reject")
    return journal


async def test_errors_say_where_to_continue(atomix: Client, path: str) -> None:
    with pytest.raises(NotDone, match="create it"):
        await atomix.journal(path).append(1)
    usage = await usage_at(atomix, path)
    reader = await usage.reader("billing & more")
    async with atomix.transaction() as txn:
        appended = [usage.within(txn).append(Usage(cents)) for cents in range(3)]
    positions = [it.get() for it in appended]
    page = await reader.read(limit=1)
    assert ([it.value for it in page.items], page.end, page.remaining) == ([Usage(0)], positions[0], 2)
    await reader.advance(page)
    with pytest.raises(Moved):
        await reader.advance(page)
    with pytest.raises(UnknownPosition):
        await usage.read(positions[2] + 2**40)

    assert await usage.trim(positions[1]) == 2 and (await reader.status()).has_missed
    with pytest.raises(Dropped) as dropped:
        await reader.next_page()
    await reader.rewind(dropped.value.oldest)
    await usage.set_retention(max_age=60, max_bytes=4096, when_full="drop-oldest")
    status = await usage.status()
    assert (status.max_age, status.items, status.newest, status.readers[0].lag) == (60, 1, positions[2], 1)
    assert [await reader.remove(), await reader.remove()] == [True, False]


async def test_an_item_of_another_type_is_reported_and_can_be_skipped(atomix: Client, path: str) -> None:
    usage = await usage_at(atomix, path)
    follower = await usage.follow("now")
    with pytest.raises(TimeoutError):
        await follower.next(0.01)
    good, bad = await usage.append(Usage(1)), await atomix.journal(path, str).append("secret")
    async for item in follower:
        assert item.position == follower.position == good
        break
    with pytest.raises(Undecodable, match=f"position {bad}") as error:
        await follower.next()
    assert "secret" not in str(error.value) and error.value.position == bad
    last = await usage.append(Usage(2))
    assert (await follower.next()).position == last
    page = await usage.read()
    assert (page.end, page.remaining) == (good, 2)
    with pytest.raises(Undecodable):
        await usage.read(good)


async def test_processing_bills_once_and_can_be_replayed(far: Client, faults: Faults, path: str) -> None:
    usage, total = await usage_at(far, path), far.number(f"{path}/total")
    reader = await usage.reader("billing")
    for cents in (1, 2, 4):
        await usage.append(Usage(cents))

    async def bill(txn: Transaction, page: Page[Usage]) -> None:
        total.within(txn).add(sum(item.value.cents for item in page.items))

    async def insist(txn: Transaction, _: Page[Usage]) -> None:
        total.within(txn).require_value(-1)

    with pytest.raises(Unmet):
        await reader.process(insist)
    faults.lose_responses(1)
    for expected in (7, 14):
        while await reader.process(bill, limit=2, timeout=0):
            pass
        assert await total.get() == expected
        await reader.rewind(ago=DAY)


async def test_processing_fails_unless_another_instance_got_the_page(
    atomix: Client, far: Client, path: str
) -> None:
    usage = await usage_at(atomix, path)
    await usage.append(Usage(1))
    reader, other = await usage.reader("billing"), await usage.reader("other")
    stale = await other.read()
    await other.advance(stale)

    async def advance_other(txn: Transaction, _: Page[Usage]) -> None:
        other.within(txn).advance(stale)

    async def lose_race(_: Transaction, page: Page[Usage]) -> None:
        await (await far.journal(path, Usage).reader("billing")).advance(page)
        raise ValueError("the rival's invoice already exists")

    with pytest.raises(Moved):
        await reader.process(advance_other)
    assert await reader.process(lose_race)
