"""Scheduled and postponed tasks."""

from datetime import timedelta

import pytest

from atomix_client import NotDone, Postpone, QueueSettings, Schedule
from atomix_client.aio import Attempt, Client
from pytest_atomix._faults import Faults
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev
from tests.support.tasks import sleep, until

OFTEN = Schedule.every(0.1, missed="all")


async def test_two_clients_submit_each_time_once(atomix: Client, dev: Dev, path: str) -> None:
    jobs = atomix.task_queue(path, bytes)

    async def has_five() -> bool:
        return (await jobs.counts()).due >= 5

    async with Client(dev.url) as other:
        async with jobs.schedule("n", OFTEN, b"\xff", headers={"a": "b"}):
            async with other.task_queue(path, bytes).schedule("n", OFTEN, b"\xff", headers={"a": "b"}):
                await until(has_five)
    tasks = [it async for it in jobs.list("waiting")]
    first = tasks[0].tick
    assert first and [it.tick for it in tasks] == [
        first + timedelta(seconds=0.1) * n for n in range(len(tasks))
    ]
    assert all((it.data, it.headers) == (b"\xff", {"a": "b"}) for it in tasks)
    [info] = await jobs.schedules()
    assert (info.name, info.times) == ("n", "every 100ms") and info.last_tick and info.next_tick


async def test_a_bad_schedule_fails_when_it_starts(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path)
    for schedule in (Schedule.cron("61 * * * *", "UTC"), Schedule.cron("@daily", "Mars")):
        with pytest.raises(NotDone):
            await jobs.schedule("n", schedule, 1)
    with pytest.raises(ValueError):
        Schedule.every(0)
    running = await jobs.schedule("n", Schedule.cron("30 2 29 2 *", "Europe/Berlin"), 1)
    running.close()
    assert [it.times for it in await jobs.schedules()] == ["30 2 29 2 * in Europe/Berlin"]
    assert await jobs.forget_schedule("n") and not await jobs.forget_schedule("n")


async def test_a_schedule_outlasts_an_outage_and_a_full_queue(
    far: Client, faults: Faults, path: str, caplog: pytest.LogCaptureFixture
) -> None:
    jobs, observer = far.task_queue(path), faults.other.task_queue(path)
    await jobs.configure(QueueSettings(capacity=1))
    with faults.outage():
        running = await jobs.schedule("n", OFTEN, 1)
    async with running:
        await until(lambda: observer.counts().due == 1)
        await sleep(0.3)
        await jobs.configure(QueueSettings())
        await until(lambda: observer.counts().due >= 3)
    assert "will keep trying" in caplog.text


async def test_a_schedule_stops_with_its_block_or_its_lock(
    relay: Relay, path: str, caplog: pytest.LogCaptureFixture
) -> None:
    def calls(name: str) -> list[bytes]:
        return [it for it in relay.requests if b"?name=%s&" % name.encode() in it]

    async with Client(relay.url) as atomix:
        jobs = atomix.task_queue(path)
        async with jobs.schedule("block", OFTEN, 1):
            await until(lambda: len(calls("block")) > 1)
        count = len(calls("block"))
        assert b"resume" not in calls("block")[0] and b"resume=true" in calls("block")[-1]
        with pytest.raises(ZeroDivisionError):
            async with atomix.lock(f"{path}/lock") as guard:
                await jobs.schedule("locked", OFTEN, 1)
                await until(lambda: len(calls("locked")) > 4)
                guard._holding.on_loss = lambda: None
                guard._holding.lose("a test says so")
                await until(lambda: "has stopped" in caplog.text)
                raise ZeroDivisionError
        assert len(calls("block")) <= count + 1


async def test_postponing_uses_no_attempt(atomix: Client, path: str) -> None:
    jobs, numbers = atomix.task_queue(path, int), []
    await jobs.configure(QueueSettings(attempts=1))
    task = await jobs.submit(1, keep_outcome=True)
    taken = await jobs.take(WAIT)
    assert taken
    await taken.postpone(3600, "too early")
    found = await jobs.get(task.id)
    assert found and (found.state, found.error, found.tick) == ("waiting", "too early", None)
    assert await jobs.take(0) is None and await jobs.run_now(task.id)

    async def handle(attempt: Attempt[int]) -> None:
        numbers.append(attempt.number)
        if len(numbers) == 1:
            raise Postpone(after=0.01)
        if len(numbers) == 2:
            await attempt.postpone(0)
        else:
            worker.stop()

    worker = jobs.worker(handle)
    await worker.run()
    assert numbers == [1, 1, 1] and await jobs.wait(task.id, WAIT) == "done"


async def test_a_task_that_an_older_gateway_cant_postpone_returns_to_its_queue(
    relay: Relay, path: str
) -> None:
    body = b'{"code":"no-route","effect":"not-done","detail":"there is no such route"}'
    relay.own_prefix = b"POST /v1/tasks/postpone/"
    relay.own_response = b"HTTP/1.1 404 Not Found\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
    async with Client(relay.url, session_timeout=SHORT) as atomix:
        jobs = atomix.task_queue(path, int)
        await jobs.configure(QueueSettings(attempts=1))
        await jobs.submit(1)
        taken = await jobs.take(WAIT)
        assert taken
        with pytest.raises(NotDone):
            await taken.postpone(3600)
        again = await jobs.take(WAIT)
        assert again and again.number == 1
