"""Shard members divide the shards, stop their handlers in time, and fence them like a lock's holder."""

import pytest

from atomix_client import Lost, NotDone, ShardOwner
from atomix_client._hashing import shard_of
from atomix_client.aio import Client, Shard
from pytest_atomix._faults import Faults
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev, cli
from tests.support.tasks import prepare, sleep, together, until


async def test_members_divide_the_shards_and_hand_them_over(atomix: Client, path: str) -> None:
    shards, saved = atomix.shards(path, 4, str), atomix.map(f"{path}-saved", int)
    a, b = shards.member("a", "a:80"), shards.member("b", "b:80")
    running: dict[int | str, Shard] = {}
    overlaps = []

    async def handler(shard: Shard) -> None:
        overlaps.extend([shard] if shard.id in running else [])
        running[shard.id] = shard
        await shard.stopping()
        # A handler that is asked to stop still owns its shard.
        async with atomix.transaction() as transaction:
            transaction.require_held(shard)
            saved.within(transaction).put(str(shard.id), shard.token)
        del running[shard.id]

    async def owners() -> list[str]:
        found = [await shards.owner_of(f"key-{number}") for number in range(20)]
        return sorted(member for _, member in {(it.shard, it.member) for it in found if it})

    async def is_divided() -> bool:
        return await owners() == ["a", "a", "b", "b"] and len(running) == 4

    async def is_handed_over() -> bool:
        return await owners() == ["b"] * 4 and len(running) == 4

    async def second() -> None:
        await until(lambda: len(running) == 4)
        await b.run(handler)

    async def check() -> None:
        try:
            await until(is_divided)
            a.stop()
            await until(is_handed_over)
            owner = await shards.owner_of("order-4711")
            [shard] = [it for it in running.values() if it.contains("order-4711")]
            assert owner and owner == ShardOwner(shard.id, "b", owner.session, shard.token, "b:80")
            assert shard.count == 4
        finally:
            a.stop()
            b.stop()

    await together(lambda: a.run(handler), second, check)
    assert not running and not overlaps and await owners() == []
    assert [await saved.get(str(number)) is not None for number in range(4)] == [True] * 4
    assert shard_of(b"order-4711", 16) == 12


async def test_a_revoked_shard_fences_its_work_and_spares_the_others(
    atomix: Client, dev: Dev, path: str
) -> None:
    member, value = atomix.shards(path, ["x", "y"]).member("a"), atomix.value(f"{path}-value", int)
    started: list[Shard] = []
    writes = {}

    async def handler(shard: Shard) -> None:
        writes[shard.token] = prepare(lambda: value.set(shard.token))
        started.append(shard)
        await shard.stopping()

    async def check() -> None:
        try:
            await until(lambda: len(started) == 2)
            kept, revoked = sorted(started, key=lambda it: it.token)
            cli(f"revoke {path} --token {revoked.token} --no-wait --grace 1m --cluster {dev.address}")
            await until(lambda: len(started) == 3)
            assert started[2].id == revoked.id and kept.is_valid and not kept.is_stopping
            with pytest.raises(Lost):
                await writes[revoked.token]()
            await writes[kept.token]()
            assert await value.get() == kept.token
        finally:
            member.stop()

    await together(lambda: member.run(handler), check)


async def test_the_cluster_rejects_the_write_of_a_member_that_has_not_noticed_its_loss(
    far: Client, faults: Faults, path: str
) -> None:
    member = far.shards(path, 1).member("a", grace=0)
    outcomes: list[str] = []

    async def handler(shard: Shard) -> None:
        if outcomes:
            member.stop()
            return
        outcomes.append("started")
        faults.expire_sessions()
        try:
            await far.value(f"{path}-value").set(1)
        finally:
            outcomes.append("ended")

    await member.run(handler)
    assert outcomes == ["started", "ended"] and faults.other.value(f"{path}-value").get() is None


async def test_a_member_loses_its_shards_in_an_outage_and_rejoins(relay: Relay, path: str) -> None:
    started: list[Shard] = []

    async def handler(shard: Shard) -> None:
        started.append(shard)
        await shard.stopping()

    async with Client(relay.url, session_timeout=SHORT) as far:
        member = far.shards(path, 1).member("a")

        async def check() -> None:
            try:
                await until(lambda: started)
                relay.cut()
                assert await started[0].lost(WAIT) and started[0].is_stopping
                await sleep(SHORT / 2)
                relay.heal()
                await until(lambda: started[-1].is_valid)
                assert started[-1].token > started[0].token
            finally:
                member.stop()

        await together(lambda: member.run(handler), check)


async def test_a_failing_handler_restarts_and_a_hung_one_loses_its_shard(atomix: Client, path: str) -> None:
    member = atomix.shards(path, 1).member("a", stop_timeout=0.1)
    started: list[Shard] = []
    has_returned = False

    async def handler(shard: Shard) -> None:
        started.append(shard)
        if len(started) == 1:
            raise ValueError("no disk")
        if len(started) == 3:
            member.stop()
            await until(lambda: has_returned)

    await member.run(handler)
    has_returned = True
    assert len({it.token for it in started}) == 3
    with pytest.raises(Lost, match="stop timeout"):
        started[2].check()


async def test_a_restart_reserves_the_shards(atomix: Client, dev: Dev, path: str) -> None:
    member = atomix.shards(path, 1).member("a", grace=600)

    async def handler(shard: Shard) -> None:
        member.stop(restart=True)
        await shard.stopping()

    await member.run(handler)
    await until(lambda: "absent" in cli(f"shards status {path} --json --cluster {dev.address}"))
    with pytest.raises(RuntimeError):
        await member.run(handler)


async def test_a_member_stops_if_it_is_removed_or_loses_the_guard_that_it_runs_under(
    atomix: Client, dev: Dev, path: str
) -> None:
    async def remove(shard: Shard) -> None:
        cli(f"shards remove {path} a --cluster {dev.address}")
        await shard.stopping()

    async def revoke(shard: Shard) -> None:
        dev.revoke(f"{path}-lock")
        await shard.stopping()

    with pytest.raises(Lost, match="removed"):
        await atomix.shards(path, 1).member("a").run(remove)
    async with Client(dev.url, session_timeout=SHORT) as other:
        guard = await other.lock(f"{path}-lock").acquire()
        with pytest.raises(Lost, match="the lock"):
            await other.shards(path, 1).member("b").run(revoke)
        await guard.release()


async def test_the_layout_must_match_until_it_is_replaced(atomix: Client, path: str) -> None:
    shards = atomix.shards(path, ["x"])
    member = shards.member("a")
    started = []

    async def handler(shard: Shard) -> None:
        started.append(shard.id)
        if shard.contains("x"):
            with pytest.raises(NotDone):
                await atomix.shards(path, 2).member("b").run(handler)
            await shards.set_layout(["y", "x"])
        else:
            member.stop()
        await shard.stopping()

    assert await shards.layout() is None
    await member.run(handler)
    assert started == ["x", "y"] and await shards.layout() == ["x", "y"]
    with pytest.raises(TypeError):
        atomix.shards(path, "xy")
