"""Code that runs under a guard is fenced by it, and so is the work that it starts. Nothing else is."""

import re
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

import pytest

from atomix_client import Lost, NotDone, QueueSettings, Unknown, unfenced
from atomix_client.aio import Attempt, Client, Grant
from pytest_atomix import Faults
from tests.support.relay import Relay
from tests.support.servers import WAIT, Dev
from tests.support.tasks import in_thread, prepare, together, until


def lose(grant: Grant) -> None:
    """Loses a grant without canceling its block, like a loss that asyncio hasn't delivered yet."""
    grant._holding.on_loss = lambda: None
    grant._holding.lose("a test says so")


def end_session(relay: Relay) -> None:
    """Ends the session of the latest request for a lock, without the client's knowledge."""
    request = [it for it in relay.requests if it.startswith(b"PUT /v1/locks")][-1]
    relay.repeat(re.sub(rb"^PUT \S+", b"DELETE /v1/sessions/current", request))


def fences(relay: Relay, prefix: bytes) -> list[int]:
    """Returns the number of fences in each matching request."""
    found = [re.search(rb"Atomix-Fence: (\S+)", it) for it in relay.requests if it.startswith(prefix)]
    return [it[1].count(b".") if it else 0 for it in found]


async def is_blocked(write: Callable[[], Awaitable[object]]) -> bool:
    try:
        await write()
    except Lost:
        return True
    return False


async def take(atomix: Client, path: str) -> Attempt[int]:
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1)
    attempt = await jobs.take(WAIT)
    assert attempt
    return attempt


async def test_a_loss_fences_the_holder_until_it_releases_and_its_work_forever(
    atomix: Client, path: str
) -> None:
    add = atomix.number(f"{path}/n").add
    lock, permits = atomix.lock(path), atomix.semaphore(f"{path}/s", 1)
    ways: list[Callable[[], Any]] = [lock.acquire, lock.try_acquire, lock.shared().acquire, permits.acquire]
    ways += [atomix.election(f"{path}/e").lead().acquire, partial(take, atomix, f"{path}/t")]
    for acquire in ways:
        earlier = prepare(add)
        grant = await acquire()
        assert grant
        started = prepare(add)
        lose(grant)
        assert await is_blocked(add) and not await is_blocked(earlier)
        await grant.release()
        assert not await is_blocked(prepare(add)) and not await is_blocked(add)
        assert await is_blocked(started)


async def test_acquiring_again_frees_the_holder_but_not_its_earlier_work(
    far: Client, faults: Faults, path: str
) -> None:
    add, lock = far.number(f"{path}/n").add, far.lock(path)
    await lock.acquire()
    started = prepare(add)
    faults.expire_sessions()
    async with far.lock(f"{path}/other"):
        assert await is_blocked(add)
    with faults.other.lock(path):
        assert await lock.try_acquire() is None and await is_blocked(add)
    async with lock:
        await add()
    assert await add() == 2 and await is_blocked(started)


async def test_any_other_ending_frees_the_work(atomix: Client, path: str) -> None:
    number = atomix.number(f"{path}/n")

    async def commit(attempt: Attempt[int]) -> None:
        async with atomix.transaction() as txn:
            attempt.within(txn).done()

    async def fail(attempt: Attempt[int]) -> None:
        await attempt.fail("a test says so")

    async def postpone(attempt: Attempt[int]) -> None:
        with suppress(NotDone):
            async with attempt:
                raise NotDone("the quota is reached", "full")

    async with atomix.lock(path):
        started = prepare(number.add)
    async with atomix.lock(path):
        await started()
    endings: list[Callable[[Any], Any]] = [Attempt.done, Attempt.release, commit, fail, postpone]
    endings.append(lambda attempt: attempt.postpone(3600))
    for place, end in enumerate(endings):
        jobs = atomix.task_queue(f"{path}/{place}", int)
        await jobs.configure(QueueSettings(attempts=2, backoff=(0, 0)))
        await fail(await take(atomix, jobs.path))
        attempt = await jobs.take(WAIT)
        assert attempt
        started = prepare(number.add)
        await end(attempt)
        await started()
        await number.add()
    assert await number.get() == 13


async def test_a_write_that_a_release_overtakes_takes_effect(atomix: Client, relay: Relay, path: str) -> None:
    async with Client(relay.url) as far:
        guard = await atomix.lock(path).acquire()
        # With two fences, the cluster rejects the write as soon as one of them is released.
        async with far.lock(f"{path}/kept"):
            started = prepare(far.number(f"{path}/n").add)
            relay.held_prefix = b"POST /v1/numbers"

            async def release() -> None:
                await until(lambda: fences(relay, b"POST /v1/numbers"))
                await guard.release()
                relay.held_prefix = None

            await together(started, release)
        assert fences(relay, b"POST /v1/numbers") == [2, 1] and await far.number(f"{path}/n").get() == 1


async def test_a_loss_that_only_the_release_reveals_fences_the_work(relay: Relay, path: str) -> None:
    async with Client(relay.url, session_timeout=3600) as far:
        add = far.number(f"{path}/n").add
        attempt = await take(far, f"{path}/t")
        started = prepare(add)
        await far.task_queue(attempt.path).abort(attempt.id)
        assert await is_blocked(attempt.done) and await is_blocked(started)
        async with far.lock(path):
            started = prepare(add)
            end_session(relay)
        assert await is_blocked(started) and await add() == 1


async def test_a_guard_that_another_thread_releases_frees_its_holder(atomix: Client, path: str) -> None:
    add = atomix.number(f"{path}/n").add
    guard = await atomix.lock(path).acquire()
    started = prepare(add)
    lose(guard)
    await in_thread(guard.release)
    assert await add() == 1 and await is_blocked(started)


async def test_closing_a_client_frees_the_holder(atomix: Client, dev: Dev, path: str) -> None:
    async with Client(dev.url) as other:
        await other.lock(path).acquire()
    assert await atomix.number(f"{path}/n").add() == 1


async def test_unfenced_lifts_only_the_earlier_guards_and_only_for_its_block(
    atomix: Client, path: str
) -> None:
    add = atomix.number(f"{path}/n").add
    lose(await atomix.lock(path).acquire())
    with unfenced():
        started = prepare(add)
        assert await add() == 1
        inner = await atomix.lock(f"{path}/inner").acquire()
        lose(inner)
        assert await is_blocked(add)
        await inner.release()
    assert await is_blocked(add) and not await is_blocked(started)


async def test_a_guard_fences_only_its_own_cluster(
    atomix: Client, relay: Relay, stack: ExitStack, path: str
) -> None:
    async with Client(Dev(stack).url) as foreign, Client(relay.url) as same:
        guard = await atomix.lock(path).acquire()
        for client in (foreign, same):
            await client.number(f"{path}/n").add()
        assert fences(relay, b"POST /v1/numbers") == [1]
        lose(guard)
        assert await foreign.number(f"{path}/n").add() == 2 and await is_blocked(same.number(f"{path}/n").add)


async def test_the_cluster_checks_every_guard_of_every_kind_of_write(
    atomix: Client, relay: Relay, path: str
) -> None:
    async with Client(relay.url, session_timeout=3600) as far:
        value, jobs = far.value(f"{path}/v", int), far.task_queue(f"{path}/out", int)
        pairs = far.multimap(f"{path}/m", int)
        await pairs.put("k", 1)

        async def commit() -> None:
            async with far.transaction() as txn:
                value.within(txn).set(1)

        writes: list[Callable[[], Awaitable[object]]] = [
            partial(pairs.put, "k", 2),
            partial(pairs.renew, "k", 1, 3600),
            partial(pairs.remove_all, "k"),
            partial(value.set, 1),
            partial(value.update, lambda _: 1),
            partial(jobs.submit, 1),
            partial(jobs.submit, 1, keep_outcome=True),
            partial(far.topic(f"{path}/news").publish, 1),
            commit,
        ]
        for write in writes:
            for is_task_lost in (True, False):
                attempt = await take(far, f"{path}/in")
                # Use another client for the lock, so that it has a session of its own.
                async with Client(relay.url, session_timeout=3600) as holder:
                    await holder.lock(path).acquire(timeout=WAIT)
                    with unfenced():
                        if is_task_lost:
                            await atomix.task_queue(attempt.path).abort(attempt.id)
                        else:
                            end_session(relay)
                            await (await atomix.lock(path).acquire(timeout=WAIT)).release()
                    assert await is_blocked(write)
                with suppress(Lost):
                    await attempt.done()
        assert await value.get() is None and (await jobs.counts()).due == 0


async def test_a_late_attempt_counts_unless_another_worker_took_the_task(atomix: Client, path: str) -> None:
    number, jobs = atomix.number(f"{path}/n"), atomix.task_queue(path, int)
    await jobs.configure(QueueSettings(patience=0.05, backoff=(0, 0)))
    attempt = await take(atomix, path)

    async def is_back() -> bool:
        return (await jobs.counts()).in_hand == 0

    await until(is_back)
    await number.add()
    lose(attempt)
    async with atomix.transaction() as txn:
        number.within(txn).add()
        attempt.within(txn).done()
    await take(atomix, path)
    await in_thread(partial(jobs.take, WAIT))
    assert await is_blocked(number.add) and await number.get() == 2


async def test_the_tasks_of_a_loop_do_not_fence_each_other(atomix: Client, path: str) -> None:
    add = atomix.number(f"{path}/n").add
    first = await take(atomix, path)
    for_first = prepare(add)
    await take(atomix, path)
    for_second = prepare(add)
    lose(first)
    assert await is_blocked(for_first) and not await is_blocked(for_second)
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1)
    lose(await take(atomix, path))
    assert await jobs.take(WAIT) and await add() == 2


async def test_a_worker_stops_with_its_guard_and_uses_up_no_attempt(atomix: Client, path: str) -> None:
    number, jobs = atomix.number(f"{path}/n"), atomix.task_queue(f"{path}/jobs", int)
    await jobs.configure(QueueSettings(attempts=2))
    for task in (1, 2):
        await jobs.submit(task)
    guard = await atomix.lock(path).acquire()

    async def handle(_: Attempt[int]) -> None:
        lose(guard)
        await number.add()

    assert await is_blocked(jobs.worker(handle).run) and await is_blocked(jobs.take)
    assert [task.attempts async for task in jobs.list("waiting")] == [0, 0] and await number.get() == 0


async def test_a_worker_outlives_a_released_guard_and_a_handlers_lost_one(atomix: Client, path: str) -> None:
    number, jobs = atomix.number(f"{path}/n"), atomix.task_queue(f"{path}/jobs", int)

    async def handle(attempt: Attempt[int]) -> None:
        await number.add()
        lose(await atomix.lock(f"{path}/{attempt.id}").acquire())

    async def produce() -> None:
        try:
            for task in (1, 2):
                assert await jobs.submit_and_wait(task, timeout=WAIT) == "done"
        finally:
            worker.stop()

    worker = jobs.worker(handle)
    async with atomix.lock(path):
        started = prepare(worker.run)
    await together(started, produce)
    assert await number.get() == 2


async def test_a_gateway_that_accepts_one_fence_gets_one(relay: Relay, path: str) -> None:
    relay.is_single_fence = True
    async with Client(relay.url) as far:
        number, jobs = far.number(f"{path}/n"), far.task_queue(f"{path}/out", int)
        async with far.lock(path) as guard, await take(far, f"{path}/in"):
            relay.requests.clear()
            await number.add()
            assert f"Fence: {guard._holding.grant['fence']}\r".encode() in relay.requests[-1]
            await far.value(f"{path}/v").update(lambda _: 1)
            await far.topic(f"{path}/news").publish(1)
            # The first response is lost, so the write is in doubt when the gateway rejects its fences.
            relay.answers_to_lose = 1
            await jobs.submit(1)
            assert fences(relay, b"POST /v1/numbers") == fences(relay, b"PUT /v1/values") == [2, 1]
            assert fences(relay, b"POST /v1/topics") == [2, 0] and (await jobs.counts()).due == 1


async def test_a_write_that_is_retried_across_a_rollback_takes_effect_once(relay: Relay, path: str) -> None:
    async with Client(relay.url, session_timeout=3600) as far, far.lock(path):
        jobs = far.task_queue(f"{path}/jobs", int)
        relay.answers_to_lose = 1
        relay.on_lost_answer = lambda: setattr(relay, "is_single_fence", True)
        with pytest.raises(Unknown) as unknown:
            await jobs.submit(1)
        relay.is_single_fence = False
        assert (await far.retry(unknown.value)).is_new and (await jobs.counts()).due == 1


async def test_a_retry_after_a_release_cannot_overwrite_the_next_holder(
    atomix: Client, relay: Relay, path: str
) -> None:
    async with Client(relay.url, timeout=5, session_timeout=3600) as far:
        async with far.lock(path):
            relay.own_prefix = b"PUT /v1/values"
            relay.own_response = b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n"
            with pytest.raises(Unknown) as unknown:
                await far.value(f"{path}/v").set("old")
            relay.own_response = None
        async with atomix.lock(path):
            await atomix.value(f"{path}/v").set("new")
        with pytest.raises(Lost, match="already released"):
            await far.retry(unknown.value)
    assert await atomix.value(f"{path}/v").get() == "new"


async def test_a_lost_task_stops_its_code_from_taking_another_queues_tasks(atomix: Client, path: str) -> None:
    first, other = atomix.task_queue(f"{path}/first", int), atomix.task_queue(f"{path}/other", int)
    await first.submit(1)
    await other.submit(1)
    lose(await take(atomix, first.path))
    with pytest.raises(Lost, match="can't take tasks"):
        await other.take(WAIT)
    assert (await other.counts()).due == 1
    attempt = await first.take(WAIT)
    assert attempt
    await attempt.done()
