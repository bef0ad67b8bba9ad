"""What is particular to Python about steps and results. The guarantees are in `tests/clients`."""

from dataclasses import dataclass

import pytest
from typing_extensions import assert_type

from atomix_client import Dead, Lost, NoResult, QueueSettings, Undecodable
from atomix_client.aio import Attempt, Client, Step, TaskQueue
from tests.support.relay import Relay
from tests.support.servers import WAIT
from tests.support.tasks import together, until


@dataclass
class Receipt:
    code: bytes


async def charge(_: Step) -> Receipt:
    return Receipt(b"secret")


async def take(jobs: TaskQueue[int]) -> Attempt[int]:
    attempt = await jobs.take(WAIT)
    assert attempt
    return attempt


async def test_an_output_has_the_same_type_in_every_attempt(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1)
    for _ in range(2):
        attempt = await take(jobs)
        assert assert_type(await attempt.step("typed", charge, Receipt), Receipt) == Receipt(b"secret")
        assert await attempt.step("plain", charge) == {"code": b"secret"}
        await attempt.release()
    with pytest.raises(Lost):
        await attempt.progress(1)
    with pytest.raises(Undecodable, match="step 'typed'") as raised:
        await (await take(jobs)).step("typed", charge, int)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize("output", [object(), "\ud800", 2**200, "x" * 300_000, "x" * 9_000_000], ids=range(5))
async def test_no_value_makes_finished_work_run_again(atomix: Client, path: str, output: object) -> None:
    async def work(_: Step) -> object:
        return output

    async def work_in_transaction(step: Step) -> None:
        async with atomix.transaction() as transaction:
            step.within(transaction).done(output)

    jobs = atomix.task_queue(path, int)
    tasks = [await jobs.submit(task, keep_result=60) for task in range(2)]
    attempt = await take(jobs)
    # The gateway rejects a whole transaction that has an integer of this size, whichever part it is in.
    for function in (work,) if isinstance(output, int) else (work, work_in_transaction):
        with pytest.raises(Dead, match=function.__name__):
            await attempt.step(function.__name__, function)
    await attempt.done(output)
    attempt = await take(jobs)
    async with atomix.transaction() as transaction:
        attempt.within(transaction).done(output)
    for task in tasks:
        with pytest.raises(NoResult, match="is done, but its result"):
            await jobs.result(task.id, timeout=WAIT)


async def test_a_sleep_passes_error_handlers_and_ends_the_block(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    task = await jobs.submit(1)
    async with await take(jobs) as attempt:
        try:
            await attempt.sleep("wait", 3600)
        except Exception:
            pytest.fail("a sleep looked like a failure")
        pytest.fail("the handler went on")
    status = await jobs.status(task.id)
    assert status and (status.state, status.attempts, status.error) == ("waiting", 0, None)


async def test_a_producer_gets_the_result_or_the_error(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)

    async def produce() -> None:
        assert await jobs.submit_for_result(1, Receipt) == Receipt(b"1")
        with pytest.raises(NoResult, match="is dead: no stock") as raised:
            await jobs.submit_for_result(2)
        assert [status.outcome async for status in jobs.follow(raised.value.status.id)] == ["dead"]

    async def work() -> None:
        await (await take(jobs)).done(Receipt(b"1"))
        await (await take(jobs)).fail(Dead("no stock"))

    await together(produce, work)


async def test_a_worker_only_sends_a_result_that_is_wanted(atomix: Client, relay: Relay, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    tasks = [await jobs.submit(1, keep_outcome=True), await jobs.submit(2, keep_result=60)]

    async def handle(attempt: Attempt[int]) -> str:
        if attempt.data == 2:
            worker.stop()
        return f"secret {attempt.data}"

    async with Client(relay.url) as far:
        worker = far.task_queue(path, int).worker(handle)
        await worker.run()
    assert await jobs.result(tasks[1].id) == "secret 2" and b"secret 1" not in b"".join(relay.requests)
    with pytest.raises(NoResult, match="wasn't kept"):
        await jobs.result(tasks[0].id)


async def test_a_proxy_that_rejects_a_result_does_not_hold_up_its_task(relay: Relay, path: str) -> None:
    async with Client(relay.url) as far:
        jobs = far.task_queue(path, int)
        task = await jobs.submit(1, keep_result=60)
        attempt = await take(jobs)
        relay.own_prefix = b"POST /v1/tasks/done"
        relay.own_response = b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n"

        async def accept_small_requests() -> None:
            await until(lambda: any(b"dropped" in request for request in relay.requests))
            relay.own_response = None

        await together(lambda: attempt.done("large"), accept_small_requests)
        with pytest.raises(NoResult, match="too large"):
            await jobs.result(task.id)


async def test_settings_that_are_left_out_remain(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.configure(QueueSettings(group_concurrency=3, keep_results=60))
    await jobs.configure(QueueSettings(attempts=1))
    assert await jobs.settings() == QueueSettings(attempts=1, group_concurrency=3, keep_results=60)


async def test_a_transaction_aborts_and_discards(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    dead = await jobs.submit(1)
    await (await take(jobs)).fail(Dead())
    await jobs.submit(2, key="k")
    async with atomix.transaction() as transaction:
        within = jobs.within(transaction)
        results = [within.discard(dead.id), within.abort_by_key("k"), within.abort(dead.id)]
        kept = within.submit(3, keep_result=60)
    assert [result.get() for result in results] == [True, True, False]
    await (await take(jobs)).done()
    assert await jobs.result(kept.get().id) is None
