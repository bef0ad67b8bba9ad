import builtins
import sys
import time
from asyncio import CancelledError

import pytest

from atomix_client import Dead, Lost, NotDone, QueueSettings, Retry, Submitted, TaskCounts, Unmet
from atomix_client.aio import Attempt, Client
from tests.support.relay import Relay
from tests.support.servers import WAIT, Dev
from tests.support.tasks import sleep, together, until

EMPTY = TaskCounts(0, 0, 0, 0, False)


async def test_tasks_can_be_managed(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, str)
    settings = QueueSettings(attempts=3, patience=100, rate_limit=(100, 1))
    await jobs.configure(settings)
    assert await jobs.settings() == settings
    await jobs.pause()
    job = await jobs.submit("a", key="k", group="g", priority=3, headers={"trace": "1"})
    assert await jobs.submit("b", key="k") == Submitted(job.id, False)
    assert await jobs.take(0) is None
    await jobs.resume()
    attempt = await jobs.take(WAIT)
    assert attempt and (attempt.data, attempt.key, attempt.group, attempt.headers) == (
        "a",
        "k",
        "g",
        {"trace": "1"},
    )
    await attempt.extend(200)
    await attempt.fail(Dead("no address"))
    assert [task.error async for task in jobs.list("dead")] == ["no address"]
    assert await jobs.revive(job.id) and not await jobs.discard(job.id)
    assert await jobs.get_by_key("k") and await jobs.cancel_by_key("k") and not await jobs.get(job.id)


async def test_a_worker_reports_each_result(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, str)
    await jobs.configure(QueueSettings(attempts=2, backoff=(0.01, 0.01)))
    for task in ("fine", "retry", "dead", "bug", "stray"):
        await atomix.task_queue(path).submit(task)
    runs = []

    async def handle(attempt: Attempt[str]) -> None:
        runs.append(attempt.data)
        errors = {
            "retry": Retry(after=0.01),
            "dead": Dead(),
            "bug": KeyError("\udc80"),
            "stray": CancelledError(),
        }
        if attempt.data in errors and not attempt.is_last:
            raise errors[attempt.data]

    async def finish() -> None:
        while await jobs.counts() != TaskCounts(0, 0, 0, 1, False):
            await sleep(0.05)
        worker.stop()

    worker = jobs.worker(handle, concurrency=3)
    await together(worker.run, finish)
    assert sorted(runs) == ["bug", "bug", "dead", "fine", "retry", "retry", "stray", "stray"]
    await atomix.number(f"{path}/n").add()
    with pytest.raises(NotDone):
        await atomix.task_queue(f"{path}/n", str).work(handle)


async def test_a_failure_says_where_it_was_raised(atomix: Client, path: str) -> None:
    def look_up(depth: int, message: str) -> None:
        if depth:
            look_up(depth - 1, message)
        raise KeyError(message)

    async def handle(attempt: Attempt[str]) -> None:
        worker.stop()
        try:
            look_up(200, attempt.data)
        except KeyError as error:
            if attempt.data == "wrapped":
                raise ValueError("bad order") from error
            raise

    jobs = atomix.task_queue(path, str)
    await jobs.configure(QueueSettings(attempts=1))
    for task in ("plain", "\u20ac" * 5000, "wrapped"):
        await jobs.submit(task)
        worker = jobs.worker(handle)
        await worker.run()
    plain, long, wrapped = [str(task.error).splitlines() async for task in jobs.list("dead")]
    place = f"at look_up (faces/test_tasks.py:{look_up.__code__.co_firstlineno + 3})"
    assert plain[:2] == ["KeyError: 'plain'", f"  {place}"] and plain[-1].startswith("  at handle (")
    assert long[0].startswith("KeyError: '\u20ac") and long[-len(plain) + 1 :] == plain[1:]
    assert wrapped[0] == "ValueError: bad order" and wrapped[2:] == [f"caused by KeyError {place}"]


async def test_a_failure_lists_the_errors_in_an_exception_group(atomix: Client, path: str) -> None:
    if sys.version_info < (3, 11):
        pytest.skip("exception groups need Python 3.11")

    def failed(number: int) -> Exception:
        try:
            raise ValueError(f"order {number}\nhas no address")
        except ValueError as error:
            return error

    async def handle(attempt: Attempt[int]) -> None:
        worker.stop()
        orders = builtins.ExceptionGroup("orders", [failed(number) for number in range(attempt.data)])
        raise builtins.ExceptionGroup("the batch failed", [KeyError("to"), orders])

    jobs = atomix.task_queue(path, int)
    await jobs.configure(QueueSettings(attempts=1))
    for orders in (1, 100):
        await jobs.submit(orders)
        worker = jobs.worker(handle)
        await worker.run()
    few, many = [str(task.error).splitlines() async for task in jobs.list("dead")]
    assert few[0].startswith("ExceptionGroup: the batch failed")
    assert few[1:3] == ["- KeyError: 'to'", "- ValueError: order 0"] and few[3].startswith("    at failed (")
    listed = sum(line.startswith("- ValueError: order ") for line in many)
    assert listed > 5 and many[-2:] == [f"- and {100 - listed} more", few[-1]]


@pytest.mark.parametrize("patience", [None, 0.1])
async def test_a_task_is_lost_at_its_time_limit_without_a_renewal(
    relay: Relay, path: str, patience: float | None
) -> None:
    async def handle(attempt: Attempt[int]) -> None:
        worker.stop()
        began = time.monotonic()
        try:
            await attempt.lost(WAIT)
            attempt.check()
        finally:
            durations.append(time.monotonic() - began)

    durations: list[float] = []
    async with Client(relay.url, session_timeout=3600) as atomix:
        jobs = atomix.task_queue(path, int)
        await jobs.configure(QueueSettings(patience=patience, time_limit=0.5, backoff=(0.01, 0.01)))
        await jobs.submit(1)
        worker = jobs.worker(handle)
        await worker.run()
        again = await jobs.take(WAIT)
        assert again and again.number == 2 and durations[0] < WAIT
        assert not any(request.startswith(b"PUT /v1/sessions") for request in relay.requests)


@pytest.mark.parametrize(("status", "code"), [(403, b"forbidden"), (404, b"no-route")])
async def test_a_task_completes_if_the_settings_cannot_be_read(
    relay: Relay, path: str, status: int, code: bytes
) -> None:
    async with Client(relay.url, session_timeout=3600) as atomix:
        jobs = atomix.task_queue(path, int)
        await jobs.submit(1)
        relay.own_prefix = b"GET /v1/tasks/settings"
        body = b'{"code": "%s", "effect": "not-done"}' % code
        relay.own_response = b"HTTP/1.1 %d No\r\nConnection: close\r\n\r\n%s" % (status, body)
        attempt = await jobs.take(WAIT)
        assert attempt
        async with attempt:
            await until(lambda: any(it.startswith(relay.own_prefix) for it in relay.requests))
            assert not await attempt.lost(0.1)
        assert await jobs.counts() == EMPTY


async def test_exceeding_the_patience_costs_neither_the_task_nor_a_renewal(relay: Relay, path: str) -> None:
    async with Client(relay.url, session_timeout=3600) as atomix:
        jobs = atomix.task_queue(path, int)
        await jobs.configure(QueueSettings(patience=0.1, time_limit=3600))
        await jobs.submit(1)
        attempt = await jobs.take(WAIT)
        assert attempt
        async with attempt:
            await until(lambda: any(it.startswith(b"GET /v1/tasks/settings") for it in relay.requests))
            assert not await attempt.lost(0.3)
        assert await jobs.counts() == EMPTY
        assert not any(request.startswith(b"PUT /v1/sessions") for request in relay.requests)


async def test_a_result_counts_after_the_patience_until_the_task_passes_on(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.configure(QueueSettings(patience=0.1, backoff=(0.01, 0.01)))
    await jobs.submit(1)
    first = await jobs.take(WAIT)
    second = await jobs.take(WAIT)
    assert first and second and not first.is_valid
    with pytest.raises(Lost):
        await first.done()
    async with second:
        await sleep(0.3)
    assert await jobs.counts() == EMPTY


async def test_a_task_returns_after_the_grace_without_using_an_attempt(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1)

    async def handle(attempt: Attempt[int]) -> None:
        worker.stop()
        await attempt.lost()
        attempt.check()

    worker = jobs.worker(handle, grace=0.1)
    await worker.run()
    again = await jobs.take(WAIT)
    assert again and again.number == 1


async def test_a_transaction_completes_a_task_exactly_once(relay: Relay, path: str) -> None:
    async with Client(relay.url) as atomix:
        jobs = atomix.task_queue(path, int)
        total = atomix.number(f"{path}/total")
        await jobs.submit(5)

        async def book(attempt: Attempt[int], expected: int) -> None:
            async with atomix.transaction() as txn:
                total.within(txn).require_value(expected)
                total.within(txn).add(attempt.data)
                attempt.within(txn).done()

        first = await jobs.take(WAIT)
        assert first
        await first.release()
        second = await jobs.take(WAIT)
        assert second
        with pytest.raises(Lost):
            await book(first, 0)
        async with second:
            with pytest.raises(Unmet):
                await book(second, 1)
            relay.answers_to_lose = 1
            await book(second, 0)
        assert await total.get() == 5 and await jobs.counts() == EMPTY


async def test_a_handler_that_exits_uses_an_attempt(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1)
    with pytest.raises(SystemExit):
        await jobs.worker(lambda _: sys.exit(3)).run()
    again = await jobs.take(WAIT)
    assert again and again.number == 2


async def test_a_single_attempt_runs_again_only_if_it_asks(atomix: Client, dev: Dev, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.configure(QueueSettings(attempts=1))
    await jobs.submit(1)
    async with Client(dev.url) as other:
        attempt = await other.task_queue(path).take(WAIT)
        assert attempt
        await attempt.release()
        assert await other.task_queue(path).take(WAIT)

    async def handle(attempt: Attempt[int]) -> None:
        worker.stop()
        await attempt.lost()
        attempt.check()

    async def are_dead() -> bool:
        return await jobs.counts() == TaskCounts(0, 0, 0, 2, False)

    await jobs.submit(2)
    worker = jobs.worker(handle, grace=0)
    await worker.run()
    await until(are_dead)


@pytest.mark.parametrize("task", ["meets a full queue", 7])
async def test_no_task_dies_of_a_shortage_or_of_its_type(
    atomix: Client, path: str, task: object, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(sys.modules[Attempt.__module__], "_POSTPONEMENT", 0.05)
    jobs = atomix.task_queue(path)
    await jobs.configure(QueueSettings(attempts=2, capacity=1, backoff=(0.01, 0.01)))
    await jobs.submit(task)

    async def finish() -> None:
        await until(lambda: caplog.text.count("attempt 2 of") > 1)
        worker.stop()

    worker = atomix.task_queue(path, str).worker(lambda _: jobs.submit("more"))
    await together(worker.run, finish)
    assert await jobs.take(WAIT)


@pytest.mark.parametrize("parts", [2, 3])
async def test_a_transaction_is_postponed_only_if_it_can_ever_fit(
    atomix: Client, path: str, parts: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(sys.modules[Attempt.__module__], "_POSTPONEMENT", 0.05)
    jobs, bounded = atomix.task_queue(path), atomix.task_queue(f"{path}/not done: the queue is full")
    await jobs.configure(QueueSettings(attempts=2, backoff=(0.01, 0.01)))
    await bounded.configure(QueueSettings(capacity=2))
    await bounded.submit("takes a place")

    async def handle(_: Attempt[object]) -> None:
        async with atomix.transaction() as txn:
            for part in range(parts):
                bounded.within(txn).submit(part)

    async def finish() -> None:
        try:
            if parts == 2:
                await jobs.submit("fits later")
                await until(lambda: "was postponed 3 times" in caplog.text)
            else:
                assert await jobs.submit_and_wait("never fits", timeout=WAIT) == "dead"
                await until(lambda: "can never fit" in caplog.text)
        finally:
            worker.stop()

    worker = jobs.worker(handle)
    await together(worker.run, finish)
