"""The block of a lock or a transaction restricts its own writes and those of the work that it starts."""

import re
from contextlib import suppress
from typing import Any

import pytest

from atomix_client import Fenced, Lost, NotDone, QueueSettings, Unknown
from atomix_client.aio import Claim, Client, Transaction
from tests.faces.test_fencing import lose
from tests.support.relay import Relay
from tests.support.servers import WAIT, Dev
from tests.support.tasks import in_thread, prepare, together, until


async def test_a_lost_block_rejects_only_its_own_writes(atomix: Client, dev: Dev, path: str) -> None:
    number, jobs = atomix.number(f"{path}/n"), atomix.task_queue(f"{path}/jobs", int)
    claims: list[Claim[Any]] = [
        atomix.lock(path),
        atomix.lock(path).shared(),
        atomix.semaphore(f"{path}/s", 1),
    ]

    async def commit() -> None:
        async with atomix.transaction() as txn:
            number.within(txn).add()

    async with Client(dev.url) as other:
        for count, claim in enumerate([*claims, atomix.election(f"{path}/e").lead()]):
            with pytest.raises(Lost, match=r"says so$"):
                async with claim as grant, atomix.lock(f"{path}/inner"):
                    lose(grant)
                    for write in (number.add, other.number(number.path).add, commit, lambda: jobs.submit(1)):
                        with pytest.raises(Lost, match="changed nothing"):
                            await write()
                    with pytest.raises(Lost, match="changed nothing"):
                        await prepare(number.add)()
                    await in_thread(number.add)
                    assert await number.get() == 2 * count + 1
            await number.add()
    assert (await jobs.counts()).due == 0


async def test_releasing_a_lost_lock_frees_its_block_which_still_fails(atomix: Client, path: str) -> None:
    with pytest.raises(Lost, match=r"says so$"):
        async with atomix.lock(path) as guard:
            lose(guard)
            await guard.release()
            await atomix.number(f"{path}/n").add()
    assert await atomix.number(f"{path}/n").get() == 1


async def test_a_write_that_the_application_fenced_still_raises_fenced(atomix: Client, path: str) -> None:
    with pytest.raises(Fenced) as error:
        async with atomix.lock(path) as guard:
            lose(guard)
            await atomix.number(f"{path}/n").fenced(guard).add()
    assert isinstance(error.value, Lost)


async def test_a_term_ends_with_the_body_of_its_loop(atomix: Client, path: str) -> None:
    number = atomix.number(f"{path}/n")
    async for term in atomix.election(path).terms():
        count = await number.add()
        lose(term)
        with pytest.raises(Lost):
            await number.add()
        if count == 2:
            break
    assert await number.add() == 3


async def test_the_cluster_rejects_a_write_before_the_client_knows_of_the_loss(
    atomix: Client, relay: Relay, path: str
) -> None:
    async with Client(relay.url, session_timeout=3600) as far:
        value = far.value(f"{path}/v", int)

        async def commit() -> None:
            async with far.transaction() as txn:
                value.within(txn).set(1)

        for write in (lambda: value.set(1), commit):
            with pytest.raises(Lost):
                async with far.lock(path):
                    # End the session behind the client's back, and let another client have the lock.
                    request = [it for it in relay.requests if it.startswith(b"PUT /v1/locks")][-1]
                    relay.repeat(re.sub(rb"^PUT \S+", b"DELETE /v1/sessions/current", request))
                    await (await atomix.lock(path).acquire(timeout=WAIT)).release()
                    await write()
        assert await value.get() is None


async def test_a_fence_goes_only_where_it_can_be_checked(
    relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Client(relay.url) as far:
        await far.number(f"{path}/n").add()
        async with far.lock(path) as guard:
            await far.task_queue(f"{path}/t").pause()
            assert not any(b"Atomix-Fence" in request for request in relay.requests)
            # The resource rejects this fence although the lock is held, as it does after too many locks.
            monkeypatch.setitem(guard._holding.grant, "fence", "1.1")
            assert await far.number(f"{path}/n").add() == 2
        assert [b"Atomix-Fence" in it for it in relay.requests if it.startswith(b"POST /v1/n")] == [
            False,
            True,
            False,
        ]


async def test_a_full_transaction_fits_in_a_block(atomix: Client, path: str) -> None:
    number = atomix.number(f"{path}/n")
    async with atomix.lock(path), atomix.transaction() as txn:
        for _ in range(4096):
            number.within(txn).add()
    assert await number.get() == 4096


async def test_retries_stop_when_the_lock_is_lost(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=WAIT) as far:
        jobs = far.task_queue(f"{path}/jobs", int)
        errors: list[Unknown] = []
        guard = await far.lock(path).acquire()

        async def submit() -> None:
            with suppress(Lost):
                async with guard:
                    relay.own_prefix = b"POST /v1/tasks/submit"
                    relay.own_response = b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n"
                    with pytest.raises(Unknown) as unknown:
                        await jobs.submit(1)
                    relay.own_response = None
                    with pytest.raises(Lost) as lost:
                        await far.retry(unknown.value)
                    assert isinstance(unknown.value, Lost) and not isinstance(lost.value, Unknown | NotDone)
                    errors.append(unknown.value)

        async def interfere() -> None:
            await until(lambda: any(b"tasks/submit" in request for request in relay.requests))
            lose(guard)

        await together(submit, interfere)
        async with far.lock(path):
            with pytest.raises(Lost, match="changed nothing"):
                await far.retry(errors[0])
        assert (await jobs.counts()).due == 0


async def test_a_late_task_or_a_released_lock_blocks_no_write(atomix: Client, path: str) -> None:
    number, jobs = atomix.number(f"{path}/n"), atomix.task_queue(f"{path}/jobs", int)
    await jobs.configure(QueueSettings(patience=0.05))
    await jobs.submit(1)
    attempt = await jobs.take(WAIT)
    assert attempt
    async with attempt:
        await until(lambda: not attempt.is_valid)
        await number.add()
    async with atomix.lock(path) as guard:
        await guard.release()
        async with atomix.lock(path):
            pass
        assert await number.add() == 2


async def test_a_delayed_request_of_an_earlier_caller_blocks_no_lock(relay: Relay, path: str) -> None:
    async with Client(relay.url, session_timeout=3600) as far:
        async with far.lock(path):
            [request] = [it for it in relay.requests if it.startswith(b"PUT /v1/locks")]
        assert b" 200 " in relay.repeat(request) and b"Idempotency-Key" in request
        async with far.lock(path, timeout=WAIT) as guard:
            assert guard.is_valid


async def test_a_transaction_block_rejects_a_write_that_it_could_not_undo(
    atomix: Client, dev: Dev, path: str
) -> None:
    number, jobs = atomix.number(path), atomix.task_queue(f"{path}/jobs", int)
    await jobs.submit(1)
    attempt = await jobs.take(WAIT)
    assert attempt

    async def nest() -> None:
        await atomix.transact(add)

    async def add(txn: Transaction) -> None:
        number.within(txn).add()

    earlier = prepare(number.add)
    async with Client(dev.url) as other, atomix.transaction() as txn:
        for write in (number.add, lambda: jobs.submit(2), attempt.done, nest):
            with pytest.raises(RuntimeError, match="within"):
                await write()
        assert await number.get() == 0
        await other.number(path).add()
        started = prepare(number.add)
        with pytest.raises(RuntimeError, match="within"):
            await started()
        await earlier()
        number.within(txn).add()
        await txn.commit()
        await started()
    unentered = atomix.transaction()
    number.within(unentered).add()
    assert await number.add() == 5
    await attempt.done()
