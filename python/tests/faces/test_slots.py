"""A client uses a bounded number of connections, and no call is stuck behind others because of that."""

from functools import partial

import pytest

from atomix_client import NotAcquired
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.servers import WAIT
from tests.support.tasks import together, until

UNAVAILABLE = b"HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\n\r\n"


def waits(relay: Relay) -> int:
    return sum(bool(it and b"wait_ms" in it.target) for it in list(relay.connections.values()))


def asks(relay: Relay, route: bytes) -> int:
    """Counts the requests that didn't offer to wait."""
    return sum(route in it and b"wait_ms" not in it for it in list(relay.requests))


async def test_retrying_writes_hold_up_no_other_call(
    relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.slots.CALLS", 1)
    relay.own_prefix = b"POST"
    relay.own_response = UNAVAILABLE
    async with Client(relay.url, timeout=540) as far:
        number = far.number(path)

        async def use_map() -> None:
            await until(lambda: len(relay.requests) > 3)
            await far.map(f"{path}/m").put("a", 1)
            assert await far.map(f"{path}/m").get("a") == 1
            relay.own_response = None

        await together(number.add, number.add, number.add, use_map)
        assert await number.get() == 3


@pytest.mark.parametrize("kind", ["locks", "rate-limiters", "tasks/take", "tasks/outcome"])
async def test_waits_beyond_the_limit_ask_again(
    atomix: Client, relay: Relay, path: str, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.slots.WAITS", 2)
    paths = [f"{path}/{number}" for number in range(3)]
    guards = {it: await atomix.lock(f"{it}/l").acquire() for it in paths}
    ids = {it: (await atomix.task_queue(f"{it}/o").submit(1, keep_outcome=True)).id for it in paths}
    for it in paths:
        await atomix.rate_limiter(f"{it}/r", 1, 600).acquire("k")
    finished: set[str] = set()

    async def wait(it: str) -> None:
        if kind == "locks":
            await far.lock(f"{it}/l").acquire()
        elif kind == "rate-limiters":
            await far.rate_limiter(f"{it}/r", 1, 600).acquire("k")
        elif kind == "tasks/take":
            assert await far.task_queue(f"{it}/t").take()
        else:
            assert await far.task_queue(f"{it}/o").wait(ids[it]) == "removed"
        finished.add(it)

    async def free() -> None:
        await until(lambda: asks(relay, kind.encode()) >= 4)
        await until(lambda: waits(relay) == 1)
        assert not finished
        # At the limit, a free lock is still granted, and a timeout still applies.
        await far.lock(f"{path}/free").acquire()
        with pytest.raises(NotAcquired):
            await far.lock(f"{paths[0]}/l").acquire(timeout=0.1)
        for it in paths:
            await guards[it].release()
            await atomix.rate_limiter(f"{it}/r", 1, 600).reset("k")
            await atomix.task_queue(f"{it}/t").submit(1)
            await atomix.task_queue(f"{it}/o").cancel(ids[it])

    monkeypatch.setattr("atomix_client._core.slots.LONGEST_REST", 0.1)
    async with Client(relay.url, timeout=WAIT) as far:
        await together(*[partial(wait, it) for it in paths], free)


async def test_a_free_slot_wakes_a_resting_caller_and_other_kinds_have_their_own(
    atomix: Client, relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in {"WAITS": 2, "LONGEST_REST": 600}.items():
        monkeypatch.setattr(f"atomix_client._core.slots.{name}", value)
    limiter = atomix.rate_limiter(path, 1, 600)
    for key in "ab":
        await limiter.acquire(key)
    guard = await atomix.lock(f"{path}/l").acquire()

    async def wait_second() -> None:
        await until(lambda: waits(relay) == 1)
        await far.rate_limiter(path, 1, 600).acquire("b")

    async def wait_for_lock() -> None:
        await until(lambda: asks(relay, b"rate-limiters"))
        await far.lock(f"{path}/l").acquire()

    async def free() -> None:
        await until(atomix.lock(f"{path}/l").waiters)
        await guard.release()
        for key in "ba":
            await limiter.reset(key)

    async with Client(relay.url, timeout=WAIT) as far:
        await together(partial(far.rate_limiter(path, 1, 600).acquire, "a"), wait_second, wait_for_lock, free)
