"""Each fault of `atomix_faults` is real on the server, and is visible as soon as its method returns.

The clients' timeouts are longer than the tests' own, so a test fails if a fault has to wait for one.
"""

import pytest

from atomix_client import Change, Fenced, Lagged, Lost, Unavailable, Unknown
from atomix_client.aio import Client
from pytest_atomix import Faults
from tests.support.servers import WAIT
from tests.support.tasks import sleep, together, until


async def test_an_expiry_frees_the_grants_of_the_affected_clients_only(
    far: Client, faults: Faults, path: str
) -> None:
    kept = faults.other.lock(f"{path}/kept").acquire()
    guard = await far.lock(path).acquire()
    await far.group(f"{path}/group", int).join(1).acquire()
    faults.expire_sessions()
    assert not guard.is_valid and kept.is_valid
    assert not faults.other.group(f"{path}/group").members()
    successor = faults.other.lock(path).try_acquire()
    assert successor and successor.token > guard.token
    with pytest.raises(Fenced):
        await far.number(f"{path}/n").fenced(guard).add()
    assert await far.lock(kept.path).try_acquire() is None
    assert await far.lock(f"{path}/new").try_acquire()


async def test_an_expiry_ends_a_block_but_not_the_other_clients_writes_in_it(
    far: Client, faults: Faults, path: str, face: str
) -> None:
    steps = []
    with pytest.raises(Lost):
        async with far.lock(path):
            faults.expire_sessions()
            steps.append(faults.other.number(f"{path}/n").add())
            await sleep(0.01)
            steps.append(2)
    assert steps == ([1, 2] if face == "sync" else [1])


async def test_an_expiry_uses_up_an_attempt_and_waiting_calls_go_on(
    far: Client, faults: Faults, path: str
) -> None:
    jobs = far.task_queue(path, int)
    await jobs.submit(7)
    first = await jobs.take(WAIT)
    assert first

    async def take() -> None:
        second = await jobs.take(WAIT)
        assert second and (second.data, second.number) == (7, 2)

    async def expire() -> None:
        await sleep(0.1)
        faults.expire_sessions()

    await together(take, expire)
    task = await jobs.get(first.id)
    assert task and task.error == "the worker's session ended", "a real expiry records this text"
    with pytest.raises(Lost):
        await first.done()


async def test_an_outage_fails_calls_and_everything_recovers(far: Client, faults: Faults, path: str) -> None:
    table = far.map(path, int)
    view, news = await table.view().open(), await far.topic(f"{path}/news", int).subscribe()
    guard = await far.lock(f"{path}/held").acquire()
    with faults.outage():
        with faults.outage():
            assert view.is_stale and news.is_stale
        for call in (
            lambda: table.put("a", 1),
            lambda: table.get("a"),
            lambda: table.update("a", lambda _: 1),
            far.lock(f"{path}/free").try_acquire,
            table.view().open,
        ):
            with pytest.raises(Unavailable):
                await call()
        faults.other.map(path, int).put("b", 2)
        assert not view
    assert not view.is_stale and not news.is_stale and guard.is_valid
    await until(lambda: view == {"b": 2})
    await far.topic(f"{path}/news", int).publish(1)
    assert await news.next(WAIT) == 1
    assert faults.other.lock(guard.path).try_acquire() is None


async def test_waits_and_results_outlast_an_outage(far: Client, faults: Faults, path: str) -> None:
    jobs = far.task_queue(path, int)
    task = await jobs.submit(1)
    attempt = await jobs.take(WAIT)
    assert attempt
    held = faults.other.lock(f"{path}/lock").acquire()

    async def interrupt() -> None:
        await sleep(0.1)
        with faults.outage():
            held.release()
            with pytest.raises(Unknown):
                await attempt.done()
            assert faults.other.task_queue(path).get(task.id)

    await together(far.lock(held.path).acquire, interrupt)
    assert not faults.other.task_queue(path).get(task.id)


async def test_a_long_outage_loses_sessions_and_events(far: Client, faults: Faults, path: str) -> None:
    changes, guard = await far.map(path, int).watch(), await far.lock(f"{path}/lock").acquire()
    with faults.outage():
        faults.expire_sessions()
        faults.break_streams()
        assert not guard.is_valid and faults.other.lock(guard.path).try_acquire()
        for number in (1, 2):
            faults.other.map(path, int).put("a", number)
    assert await changes.next(0) == Change("added", "a", 2, None)


async def test_a_lost_response_is_resolved_by_a_retry(far: Client, faults: Faults, path: str) -> None:
    number = far.number(path)
    faults.lose_responses(2)
    async with far.lock(f"{path}/lock"):
        assert await number.get() == 0
    for total in (1, 2):
        with pytest.raises(Unknown, match="dropped the response") as unknown:
            await number.add()
        assert faults.other.number(path).get() == total == await far.retry(unknown.value)
    assert await number.add() == 3


async def test_only_a_transactions_commit_loses_its_response(far: Client, faults: Faults, path: str) -> None:
    faults.lose_responses()
    with pytest.raises(Unknown):
        async with far.transaction() as transaction:
            table = far.map(path, int).within(transaction)
            table.put("a", await table.get("a") or 5)
    assert faults.other.map(path).get("a") == 5


async def test_broken_streams_have_one_gap_each_time(far: Client, faults: Faults, path: str) -> None:
    topic = far.topic(path, str)
    news, unaffected = await topic.subscribe(), faults.other.topic(path, str).subscribe()
    # A large event arrives in several chunks.
    for message in ("small", "large\n\nid: " * 10_000):
        faults.break_streams()
        with pytest.raises(Lagged):
            await news.next(0)
        await topic.publish(message)
        assert await news.next(WAIT) == unaffected.next(WAIT) == message
    with faults.outage():
        pass
    await topic.publish("no gap")
    assert await news.next(WAIT) == "no gap"


@pytest.mark.parametrize("count", [-1, 1.5, "2", None])
async def test_an_invalid_count_is_rejected(faults: Faults, count: int) -> None:
    with pytest.raises(ValueError, match="`count`"):
        faults.lose_responses(count)
