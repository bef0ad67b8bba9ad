"""Concurrent updates of one entry take turns, and each caller gets its own outcome."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from atomix_client import AsyncClient, Client, Fenced, NotDone, Unavailable, Unknown
from atomix_client._core.loop import post
from atomix_client._core.updates import ROUND_WRITES
from tests.support.relay import Relay
from tests.support.servers import WAIT, Dev
from tests.support.tasks import until

Names = list[str]


@pytest.fixture(autouse=True)
def patient_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps the callers in one round on a loaded machine."""
    monkeypatch.setattr("atomix_client._core.updates.TURN_TIME", WAIT)


def adding(name: str, then: Callable[[], object] = lambda: None) -> Callable[[Names | None], Names]:
    def change(old: Names | None) -> Names:
        then()
        return [*(old or []), name]

    return change


async def start(*calls: Coroutine[Any, Any, Names]) -> list["asyncio.Task[Names]"]:
    """Starts calls while the I/O thread is held up, so that they all wait for the same read."""
    started = threading.Event()
    post(started.wait)
    tasks = [asyncio.create_task(call) for call in calls]
    await asyncio.sleep(0)
    started.set()
    return tasks


async def outcomes(*calls: Coroutine[Any, Any, Names]) -> list[Any]:
    return await asyncio.gather(*await start(*calls), return_exceptions=True)


def writes(relay: Relay) -> int:
    return sum(request.startswith(b"PUT /v1/values/") for request in relay.requests)


async def test_each_caller_writes_with_its_own_ttl_and_fence(relay: Relay, path: str) -> None:
    async with AsyncClient(relay.url) as far:
        names, lock = far.value(path, Names), far.lock(f"{path}/lock")
        stale = await lock.acquire()
        await stale.release()
        async with lock as guard:
            await names.fenced(guard).set([])
        results = await outcomes(
            names.update(adding("a")),
            names.fenced(stale).update(adding("late")),
            names.update(adding("ttl"), ttl=600),
            names.update(adding("b")),
            names.fenced(stale).update(adding("later")),
        )
        assert [type(it) if isinstance(it, Exception) else it for it in results] == [
            ["a"],
            Fenced,
            ["a", "ttl"],
            ["a", "ttl", "b"],
            Fenced,
        ]
        assert writes(relay) == 6 and 0 < (await names.ttl() or 0) <= 600


async def test_a_burst_reads_only_once_in_each_round(relay: Relay, path: str) -> None:
    async with AsyncClient(relay.url) as far:
        names = [str(number) for number in range(2 * ROUND_WRITES)]
        results = await outcomes(*map(far.value(path, Names).update, map(adding, names)))
    assert results == [names[: count + 1] for count in range(len(names))]
    reads = sum(request.startswith(b"GET /v1/values/") for request in relay.requests)
    assert (reads, writes(relay)) == (2, len(names))


async def test_a_caller_waits_as_long_as_the_line_advances(atomix: AsyncClient, dev: Dev, path: str) -> None:
    def interfere(old: Names | None) -> Names:
        if old != ["other"]:
            other.value(path, Names).set(["other"])
        return [*(old or []), "last"]

    with Client(dev.url) as other:
        async with AsyncClient(dev.url, timeout=3) as hasty:
            slow = [adding("a", lambda: threading.Event().wait(0.2))] * 20
            *earlier, last = await outcomes(*map(hasty.value(path, Names).update, [*slow, interfere]))
    assert earlier == [["a"] * count for count in range(1, 21)]
    assert last == ["other", "last"] == await atomix.value(path).get()


async def test_one_callers_failure_leaves_the_others_alone(atomix: AsyncClient, path: str) -> None:
    names = atomix.value(path, Names)

    def spoil(old: Names | None) -> Names:
        (old or []).append("spoiled")
        raise KeyError("own")

    first, error, last = await outcomes(*map(names.update, (adding("a"), spoil, adding("b"))))
    assert (first, type(error), last) == (["a"], KeyError, ["a", "b"])
    first, error, last = await outcomes(*map(names.update, (adding("c"), adding("x" * 2**20), adding("d"))))
    assert type(error) is NotDone and first[-1] == "c" and last[-1] == "d"
    assert sorted(await names.get([])) == ["a", "b", "c", "d"]


async def test_no_function_sees_a_value_that_was_not_written(
    atomix: AsyncClient, dev: Dev, path: str
) -> None:
    names = atomix.value(path, Names)

    def claim(name: str) -> Callable[[Names | None], Names]:
        def change(old: Names | None) -> Names:
            if not old:
                other.value(path, Names).set(["other"])
            if old:
                raise KeyError(old[0])
            return [name]

        return change

    with Client(dev.url) as other:
        errors = await outcomes(names.update(claim("a")), names.update(claim("b")))
    assert [error.args for error in errors] == [("other",), ("other",)]


async def test_a_canceled_change_is_not_sent_again(atomix: AsyncClient, relay: Relay, path: str) -> None:
    async with AsyncClient(relay.url) as far:
        names = far.value(path, Names)

        def block_writes() -> None:
            if not tasks[0].done():
                relay.own_prefix = b"PUT"
                relay.own_response = b"HTTP/1.1 429 \r\nContent-Length: 0\r\nConnection: close\r\n\r\n"

        tasks = await start(names.update(adding("canceled", block_writes)), names.update(adding("b")))
        await until(lambda: writes(relay))
        tasks[0].cancel()
        await asyncio.wait(tasks[:1])
        await until(lambda: sum(request.startswith(b"GET") for request in relay.requests) > 1)
        relay.own_response = None
        assert await tasks[1] == ["b"] == await atomix.value(path).get()


async def test_a_caller_can_retry_an_unknown_write(atomix: AsyncClient, relay: Relay, path: str) -> None:
    async with AsyncClient(relay.url, timeout=2) as far:
        names = far.value(path, Names)
        lose_answers = adding("b", lambda: setattr(relay, "answers_to_lose", 1000))
        first, error = await outcomes(names.update(adding("a")), names.update(lose_answers))
        assert (first, type(error)) == (["a"], Unknown)
        assert [type(it) for it in await outcomes(*map(names.update, map(adding, "cd")))] == [Unavailable] * 2
        relay.answers_to_lose = 0
        assert await far.retry(error) == ["a", "b"]
    assert await atomix.value(path).get() == ["a", "b"]


def test_a_blocked_function_does_not_hold_up_the_line(
    atomix: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.updates.TURN_TIME", 0.1)
    names = atomix.value(path, Names)
    assert names.update(adding("a", lambda: names.get() or names.update(adding("b")))) == ["b", "a"]
    # A slow function that has no competition succeeds at its first try.
    calls: list[bool] = []
    slow = adding("c", lambda: calls.append(threading.Event().wait(0.3)))
    assert names.update(slow) == ["b", "a", "c"] and len(calls) == 1
