"""A transaction's reads see one state and its own writes, at a cost that is linear in their number."""

import json

import pytest

from atomix_client import Conflict, NotDone
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.tasks import together

KEYS = [f"k{number}" for number in range(100)]


async def test_many_keys_are_read_in_one_request(relay: Relay, path: str) -> None:
    async with Client(relay.url) as atomix:
        files = atomix.map(path, bytes, key=list[int])
        assert await files.get_many([[1]]) == [None]
        await files.put([1], b"\xff")
        relay.requests.clear()
        assert await files.get_many(([it] for it in (2, 1, 1)), b"") == [b"", b"\xff", b"\xff"]
        assert await files.get_many([]) == []
        assert len(relay.requests) == 1
        with pytest.raises(TypeError, match="single string"):
            await atomix.map(path).get_many("key")
        with pytest.raises(NotDone, match="4096"):
            await files.get_many([it] for it in range(4097))


async def test_reads_see_the_net_effect_of_earlier_writes(atomix: Client, path: str) -> None:
    await atomix.map(path).put("a", 1)
    await atomix.map(path).put("b", 2)
    await atomix.number(f"{path}/n").set(2**62)
    async with atomix.transaction() as txn:
        table, number = atomix.map(path, int).within(txn), atomix.number(f"{path}/n").within(txn)
        table.remove("a")
        table.put("c", 3)
        assert await table.get_many(["a", "b", "c"]) == [None, 2, 3]
        table.clear()
        table.put("a", 4)
        assert await table.get_many(["a", "b", "c"]) == [4, None, None]
        number.add(1)
        number.add(2)
        assert await number.get() == 2**62 + 3
        number.set(10)
        number.add(5)
        assert await number.get() == 15
    assert await atomix.map(path).get_many(["a", "b", "c"]) == [4, None, None]
    assert await atomix.number(f"{path}/n").get() == 15


async def test_later_reads_do_not_repeat_the_earlier_ones(atomix: Client, relay: Relay, path: str) -> None:
    for key in KEYS:
        await atomix.map(path).put(key, 1)
    async with Client(relay.url) as reader, reader.transaction() as txn:
        table = reader.map(path, int).within(txn)
        await table.get_many(KEYS[:50])
        relay.requests.clear()
        for key in KEYS[50:]:
            await atomix.map(path).put("unrelated", 0)
            assert await table.get(key) == 1
        assert len(relay.requests) == 50 and not any(b"map version" in it for it in relay.requests)


@pytest.mark.parametrize("is_conflict", [False, True])
@pytest.mark.parametrize("change", ["put", "remove", "add"])
async def test_a_long_transaction_never_sees_half_of_another(
    atomix: Client, path: str, change: str, is_conflict: bool
) -> None:
    table, number = atomix.map(path, int), atomix.number(f"{path}/n")
    await table.put("last", 0)
    await number.set(0)
    long = atomix.transaction()
    await table.within(long).get_many(KEYS)
    async with atomix.transaction() as txn:
        table.within(txn).put(KEYS[0] if is_conflict else "unrelated", 1)
        if change == "put":
            table.within(txn).put("last", 1)
        elif change == "remove":
            table.within(txn).remove("last")
        else:
            number.within(txn).add(1)

    async def read() -> int | None:
        return await (number.within(long).get() if change == "add" else table.within(long).get("last"))

    if is_conflict:
        with pytest.raises(Conflict):
            await read()
    else:
        assert await read() == (None if change == "remove" else 1)


@pytest.mark.parametrize(
    ("version", "is_checked"),
    [(1000, False), (1001, False), (2**47, True), (999, True), (None, True)],
    ids=["idle", "busy", "restored", "behind", "unreported"],
)
async def test_an_old_entry_is_only_trusted_if_the_history_is_the_same(
    relay: Relay, path: str, version: int | None, is_checked: bool
) -> None:
    def respond(rows: int, version: int | None) -> None:
        body = json.dumps({"read": [{"value": 1, "version": 5}] * rows})
        header = "Atomix-Form: tagged\r\n" + (f"Atomix-Read-Version: {version}\r\n" if version else "")
        head = f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: application/json\r\n{header}"
        relay.own_response = f"{head}\r\n{body}".encode()

    async with Client(relay.url) as atomix:
        table = atomix.map(path, int).within(atomix.transaction())
        respond(len(KEYS), 1000)
        await table.get_many(KEYS)
        respond(1, version)
        assert await table.get("last") == 1
        assert (b"map version" in relay.requests[-1]) == is_checked


async def test_concurrent_reads_are_checked_against_each_other(relay: Relay, path: str) -> None:
    async with Client(relay.url) as atomix:
        table = atomix.map(path, int).within(atomix.transaction())
        relay.delay = 0.05
        await together(lambda: table.get("a"), lambda: table.get("b"), lambda: table.get("c"))
        assert [it.count(b"map absent") for it in relay.requests] == [0, 1, 2]
