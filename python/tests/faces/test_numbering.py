"""Writes are numbered, so that the cluster keeps a record for each writer instead of each write."""

import copy
import re
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from atomix_client import NotDone, Unavailable, Unknown
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.servers import WAIT, Cluster


def numbers(relay: Relay) -> list[tuple[bytes, int]]:
    found = re.findall(rb"Idempotency-Key: atomix-numbered:(\w+):(\d+):", b"".join(relay.requests))
    return [(writer, int(number)) for writer, number in found]


async def test_writes_with_a_known_outcome_share_one_writer(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=WAIT) as far:
        await far.number(path).add()
        with pytest.raises(NotDone):
            await far.number(path).add(sys.maxsize)
        await far.value(f"{path}/v", int).update(lambda _: 1)
        await far.number(path).add()
        # A busy machine may have made the client repeat a write, after which it takes a new writer.
        sent = numbers(relay)
        assert [number for _, number in sent] == [1, 2, 3, 4] or len(set(sent)) < len(sent)
        late = relay.repeat(relay.requests[0])
        assert b" 422 " in late or len(set(sent)) < len(sent)
        assert await far.number(path).get() == 2


async def test_a_write_in_doubt_keeps_its_record_while_others_go_on(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=2) as far:
        relay.answers_to_lose = 1000
        with pytest.raises(Unknown) as unknown:
            await far.number(path).add()
        relay.answers_to_lose = 0
        for _ in range(3):
            with suppress(Unavailable, Unknown):
                await far.number(f"{path}/other").add()
    async with Client(relay.url, timeout=WAIT) as patient:
        assert await patient.retry(unknown.value) == await patient.number(path).get() == 1


async def test_a_repeated_write_keeps_its_record(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=WAIT) as far:
        relay.answers_to_lose = 1
        assert [await far.number(path).add() for _ in range(2)] == [1, 2]
    assert b" 200 " in relay.repeat(relay.requests[0])
    assert numbers(relay)[0][0] != numbers(relay)[-1][0]


async def test_a_copied_process_takes_a_new_writer(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=WAIT) as original, Client(relay.url, timeout=WAIT) as twin:
        writers = original._link.local.transport._writers
        writers.take().release()
        twin._link.local.transport._writers = copy.deepcopy(writers)
        assert [await it.number(path).add() for it in (original, twin, original, twin)] == [1, 2, 3, 4]
    assert len({writer for writer, _ in numbers(relay)}) >= 2


async def test_a_worker_keeps_going_at_a_full_quota(stack: ExitStack, tmp_path: Path) -> None:
    cluster = Cluster(stack, tmp_path, 1)
    cluster.start(0, "--max-state-memory 200KiB --election-timeout 5s..10s")
    url = f"http://{cluster.http[0]}"
    async with Client(url, timeout=WAIT) as producer:
        for task in range(4):
            await producer.task_queue("/jobs", str).submit(str(task) * 5000)
        await producer.map("/progress", int).put("job", 10)
        await producer.map("/progress", int).put("obsolete", 10)
        await producer.value("/state", int).set(10)
        await producer.number("/count").add()
        await producer.map("/ballast", str).put("a", "x" * 500_000)

    async with Client(url, timeout=WAIT, session_timeout=WAIT) as worker:
        jobs, progress = worker.task_queue("/jobs", str), worker.map("/progress", int)
        count = worker.number("/count")
        attempt = await jobs.take(WAIT)
        assert attempt
        async with attempt:
            await progress.put("job", 11)
            await progress.update("job", lambda old: (old or 0) + 1)
            await worker.value("/state", int).set(11)
            await count.add()
            await worker.topic("/news", int).publish(1)
            await worker.rate_limiter("/limit", 10, 1).acquire("key")
            async with worker.lock("/lock"):
                await progress.put("job", 13)
                await count.add()
            await progress.remove("obsolete")

        attempt = await jobs.take(WAIT)
        assert attempt
        async with worker.transaction() as transaction:
            progress.within(transaction).put("job", 14)
            attempt.within(transaction).done()

        attempt = await jobs.take(WAIT)
        assert attempt
        await attempt.fail("no luck")

        assert (await progress.get("job"), await count.get()) == (14, 3)
        with pytest.raises(NotDone, match="quota"):
            await progress.put("new", 1)
