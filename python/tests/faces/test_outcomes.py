"""A producer that waits for a task gets its real outcome, and never `NotDone` for a task that was added."""

from contextlib import ExitStack, closing

import pytest

from atomix_client import Dead, NotDone, ResultLost
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.servers import WAIT, Dev, cli
from tests.support.tasks import together, until


@pytest.mark.parametrize("outcome", ["done", "dead", "removed"])
async def test_a_task_ends_during_a_failover(
    atomix: Client, dev: Dev, relay: Relay, stack: ExitStack, path: str, outcome: str
) -> None:
    spare = stack.enter_context(closing(Relay(dev.http)))
    spare.cut()
    relay.answers_to_lose = 1
    jobs = atomix.task_queue(path, int)

    async def submit() -> None:
        async with Client([relay.url, spare.url]) as producer:
            assert await producer.task_queue(path, int).submit_and_wait(1, key="k") == outcome

    async def end() -> None:
        await until(lambda: any(b"tasks/outcome" in request for request in relay.requests))
        relay.cut()
        if outcome == "removed":
            await jobs.cancel_by_key("k")
        elif attempt := await jobs.take(WAIT):
            await (attempt.done() if outcome == "done" else attempt.fail(Dead("no")))
        spare.heal()

    await together(submit, end)


async def test_a_timeout_leaves_the_task(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    with pytest.raises(ValueError):
        await jobs.submit_and_wait(1, timeout=-1)
    with pytest.raises(TimeoutError, match="remains in the queue"):
        await jobs.submit_and_wait(1, timeout=0.05)
    assert (await jobs.counts()).due == 1
    assert await jobs.wait((await jobs.submit(2, keep_outcome=True)).id, 0) is None
    with pytest.raises(NotDone, match="keep_outcome"):
        await jobs.wait((await jobs.submit(3)).id)


async def test_a_deleted_queue_loses_the_outcome(atomix: Client, dev: Dev, path: str) -> None:
    jobs = atomix.task_queue(path, int)

    async def submit() -> None:
        with pytest.raises(ResultLost):
            await jobs.submit_and_wait(1, key="k")

    async def delete() -> None:
        await until(lambda: jobs.get_by_key("k"))
        cli(f"delete {path} --cluster {dev.address}")

    await together(submit, delete)
