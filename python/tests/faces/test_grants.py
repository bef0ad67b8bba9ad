import time

import pytest

from atomix_client import Closed, Fenced, Lost, Member, NotAcquired, NotDone
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev
from tests.support.tasks import sleep, together, until


async def test_a_block_never_runs_without_its_lock(atomix: Client, path: str) -> None:
    lock = atomix.lock(path)
    async with lock as guard:
        assert await lock.try_acquire() is None
        with pytest.raises(NotAcquired):
            async with atomix.lock(path, timeout=0.3):
                pytest.fail("a second holder")
        assert [holder.token for holder in await lock.holders()] == [guard.token]
        with pytest.raises(Lost, match="session_timeout"):
            guard.check(need=3600)
    assert not guard.is_valid
    value = atomix.value(f"{path}/v")
    async with lock as later:
        await value.fenced(later).set(1)
        with pytest.raises(Fenced):
            await value.fenced(guard).set(2)
        with pytest.raises(Fenced):
            async with atomix.transaction() as txn:
                value.fenced(guard).within(txn).set(2)


async def test_the_callers_of_one_client_exclude_each_other(atomix: Client, path: str) -> None:
    lock = atomix.lock(path)
    tokens = []

    async def hold() -> None:
        async with lock as guard:
            tokens.append(guard.token)
            await sleep(0.02)
            assert tokens[-1] == guard.token

    await together(*[hold] * 8)
    assert tokens == sorted(set(tokens))


async def test_each_caller_has_its_own_permits_and_share(atomix: Client, path: str) -> None:
    semaphore = atomix.semaphore(f"{path}/s", 3)
    assert await semaphore.holders() == []
    async with semaphore, semaphore.many(2):
        assert await semaphore.try_acquire() is None
    async with semaphore.many(3):
        with pytest.raises(NotDone):
            await semaphore.many(4).acquire()
    lock = atomix.lock(path)
    async with lock.shared():
        async with lock.shared():
            pass
        assert await lock.try_acquire() is None


async def test_busy_code_does_not_starve_the_renewals(dev: Dev, path: str) -> None:
    async with Client(dev.url, session_timeout=SHORT) as atomix, atomix.lock(path) as guard:
        # Neither step lets an event loop run.
        time.sleep(1)
        end = time.monotonic() + SHORT
        while time.monotonic() < end:
            pass
        guard.check()


async def test_a_lost_lock_is_noticed_before_it_passes_on(atomix: Client, relay: Relay, path: str) -> None:
    async with Client(relay.url, session_timeout=SHORT) as far:
        guard = await far.lock(path).acquire()

        async def hold() -> None:
            with pytest.raises(Lost, match="without a renewal"):
                async with guard:
                    relay.cut()
                    await guard.lost()

        async def succeed() -> None:
            async with atomix.lock(path):
                assert not guard.is_valid
                relay.heal()

        await together(hold, succeed)
        async with far.lock(path):
            assert not guard.is_valid


async def test_lost_answers_and_late_requests_leave_no_holder(
    atomix: Client, relay: Relay, path: str
) -> None:
    async with Client(relay.url, session_timeout=SHORT) as far, far.lock(f"{path}/other"):
        relay.answers_to_lose = 1
        async with far.lock(path):
            request = next(
                it for it in relay.requests if it.startswith(f"PUT /v1/locks/holder{path}?".encode())
            )
            assert b" 200 " in relay.repeat(request)
        async with atomix.lock(path, timeout=WAIT):
            pass
        relay.repeat(request)
        async with atomix.lock(path, timeout=WAIT):
            pass


async def test_a_deposed_leader_stands_again(dev: Dev, path: str) -> None:
    async with Client(dev.url, session_timeout=SHORT) as atomix:
        election = atomix.election(path, str)
        leaders = await election.watch().open()
        assert await election.leader() is None and await leaders.next(WAIT) is None
        tokens = []
        async for term in election.terms("a:1"):
            tokens.append(term.token)
            if len(tokens) == 2:
                break
            leader = await leaders.next(WAIT)
            assert leader and leader.data == "a:1" and leader == await election.leader()
            dev.revoke(path)
            assert await term.lost(WAIT)
        async with election.lead(timeout=WAIT) as last:
            assert tokens[0] < tokens[1] < last.token


async def test_a_group_lists_its_members(atomix: Client, path: str) -> None:
    group = atomix.group(path, int)
    async with group.watch() as lists:
        assert await lists.next(WAIT) == []
        async with group.join(1, id="a") as member, group.join() as other:
            assert await lists.next(WAIT) == [Member("a", True, 1)]
            await member.set_data(2)
            assert set(await group.members()) == {Member("a", True, 2), Member(other.id, True, None)}


async def test_closing_ends_grants_and_waits(atomix: Client, dev: Dev, path: str) -> None:
    client = Client(dev.url, session_timeout=3600)
    guard = await client.lock(path).acquire()

    async def wait() -> None:
        with pytest.raises(Closed):
            await client.lock(path).acquire()

    async def close() -> None:
        await until(atomix.lock(path).waiters)
        await client.close()

    await together(wait, close)
    async with atomix.lock(path, timeout=WAIT):
        assert not guard.is_valid
    with pytest.raises(Closed):
        await client.number(path).add()
