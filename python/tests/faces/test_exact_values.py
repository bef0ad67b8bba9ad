"""TTLs, bytes and infinity survive an update."""

import math
from dataclasses import dataclass, replace

import pytest

from atomix_client import Unavailable
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.servers import WAIT


@dataclass
class Plan:
    seats: int


EXACT = {"seats": 1, "limit": math.inf, "logo": b"\xff", "lookalike": {"$bytes": "AQ=="}}


async def test_only_an_update_keeps_a_ttl(atomix: Client, path: str) -> None:
    table, value = atomix.map(path, int), atomix.value(f"{path}/v", int)
    versions = {key: await table.put(key, 0, ttl=3600) for key in ("kept", "longer", "put", "if", "read")}
    await value.set(0, ttl=3600)
    await value.update(lambda _: 1)
    for key, ttl in (("kept", None), ("longer", 7200), ("new", None)):
        await table.update(key, lambda _: 1, ttl=ttl)
    await table.put("put", 1)
    await table.replace_if("if", 1, version=versions["if"])
    async with atomix.transaction() as txn:
        table.within(txn).put("read", await table.within(txn).get("read", 0) + 1)
    assert 3000 < (await value.ttl() or 0) <= 3600 and 3000 < (await table.ttl("kept") or 0) <= 3600
    assert 7000 < (await table.ttl("longer") or 0) <= 7200
    assert [await table.ttl(key) for key in ("new", "put", "if", "read")] == [math.inf] * 4


async def test_every_resource_carries_bytes_and_infinity(atomix: Client, path: str) -> None:
    table, value = atomix.map(path, key=dict[str, bytes]), atomix.value(f"{path}/v")
    topic, jobs = atomix.topic(f"{path}/t"), atomix.task_queue(f"{path}/jobs")
    key, headers = {"$key": b"\x01"}, {"$bytes": "AQ=="}
    async with table.watch() as changes, value.watch() as values, topic.subscribe() as messages:
        await table.put(key, EXACT)
        await topic.publish(EXACT)
        async with atomix.transaction() as txn:
            value.within(txn).set(await table.within(txn).get(key))
            table.within(txn).require_value(key, EXACT)
            jobs.within(txn).submit(await value.within(txn).get(), headers=headers)
        change = await changes.next(WAIT)
        assert (change.key, change.value, await messages.next(WAIT)) == (key, EXACT, EXACT)
        assert [await values.next(WAIT) for _ in range(2)] == [None, EXACT]
    assert [pair async for pair in table.items()] == [(key, EXACT)]
    assert [(task.data, task.headers) async for task in jobs.list("waiting")] == [(EXACT, headers)]
    attempt = await jobs.take(WAIT)
    assert attempt and (attempt.data, attempt.headers) == (EXACT, headers)
    election, group = atomix.election(f"{path}/e"), atomix.group(f"{path}/g")
    async with election.lead(EXACT), group.join(EXACT):
        leader, [member] = await election.leader(), await group.members()
        assert leader and leader.data == member.data == EXACT
    await atomix.value(value.path, Plan).update(lambda old: replace(old or Plan(0), seats=2))
    assert await value.get() == EXACT | {"seats": 2}


async def test_bytes_are_compact_and_stored_lists_stay_readable(atomix: Client, path: str) -> None:
    files, content = atomix.map(path, bytes), bytes(range(256)) * 3500
    await files.put("new", content)
    await atomix.map(path).put("old", [0, 255])
    assert (await files.get("new"), await files.get("old")) == (content, b"\x00\xff")


async def test_a_response_in_plain_json_is_never_used(atomix: Client, relay: Relay, path: str) -> None:
    await atomix.value(path).set(EXACT)
    relay.dropped_header = b"Atomix-Accept"
    async with Client(relay.url, timeout=1) as far:
        value = far.value(path)
        with pytest.raises(Unavailable, match="tagged JSON"):
            await value.get()
        with pytest.raises(Unavailable, match="tagged JSON"):
            await value.watch()
