"""A plain call runs on its caller's thread, and moves to the I/O thread only if it needs more than that."""

from functools import partial
from typing import Any

import pytest

from atomix_client import Lost, Unavailable
from atomix_client._core.loop import _Loop
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev
from tests.support.tasks import sleep, together, until


async def test_plain_calls_hand_nothing_to_the_io_thread(
    dev: Dev, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    hand_offs: list[object] = []
    schedule = _Loop.call_soon_threadsafe

    def count(loop: _Loop, callback: Any, **options: Any) -> object:
        hand_offs.append(callback)
        return schedule(loop, callback, **options)

    monkeypatch.setattr(_Loop, "call_soon_threadsafe", count)
    monkeypatch.setattr("atomix_client._core.direct.PATIENCE", WAIT)
    async with Client(dev.url, session_timeout=3600) as atomix:
        table, lock = atomix.map(f"{path}/map", int), atomix.lock(f"{path}/lock")

        async def hand_offs_of_a_round() -> int:
            hand_offs.clear()
            for number in range(5):
                await table.put("a", number)
                async with lock, atomix.semaphore(f"{path}/permits", 2):
                    assert await table.get("a") == number
                    assert await table.remove("a")
                assert await table.get("a") is None
            return len(hand_offs)

        # The first round has to connect. On a loaded machine, another one may have to repeat an attempt.
        first, *others = [await hand_offs_of_a_round() for _ in range(4)]
        assert first > 0 and min(others) == 0


async def test_a_slow_call_moves_without_being_sent_again(
    relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.direct.PATIENCE", 0.01)
    async with Client(relay.url) as far:
        await far.lock(f"{path}/first").acquire()
        relay.delay = 0.05
        async with far.lock(f"{path}/lock"):
            assert await far.number(f"{path}/n").add() == 1
        assert not await far.lock(f"{path}/lock").holders()
        methods = [it.split()[0] for it in relay.requests if b"/lock?" in it or b"/n" in it.split()[1]]
        assert methods[:3] == [b"PUT", b"POST", b"DELETE"]


async def test_a_crowd_of_callers_has_a_bounded_number_of_connections(
    relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("CALLS", "DIRECT"):
        monkeypatch.setattr(f"atomix_client._core.slots.{name}", 2)
    relay.delay = 0.01
    async with Client(relay.url, timeout=WAIT) as far:

        async def add() -> None:
            for _ in range(5):
                await far.number(path).add()

        await together(*[add] * 20)
        assert await far.number(path).get() == 100
        assert len(far._link.local.transport._pool.idle) <= 4


async def test_a_write_is_not_in_doubt_because_an_idle_connection_was_closed(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=2) as far:
        await far.number(path).get()
        relay._loop.call_soon_threadsafe(relay._listener.close)
        relay.cut()
        await until(lambda: not any(it.is_quiet() for it in far._link.local.transport._pool.idle))
        with pytest.raises(Unavailable):
            await far.number(path).add()


async def test_a_direct_grant_expires_on_time(relay: Relay, path: str) -> None:
    async with Client(relay.url, session_timeout=SHORT) as far:
        await far.lock(f"{path}/first").acquire()
        with pytest.raises(Lost, match="expired"):
            async with far.lock(path) as guard:
                relay.cut()
                # Unlike the guard's own methods, this doesn't look at the clock.
                await until(guard._holding.over.is_set)
        relay.heal()


async def test_callers_that_race_for_a_lock_hold_it_one_at_a_time(atomix: Client, path: str) -> None:
    holders: list[int] = []

    async def hold(own: int) -> None:
        for _ in range(15):
            async with atomix.lock(path):
                holders.append(own)
                await sleep(0.001)
                assert holders == [own]
                holders.clear()
            await sleep(own / 500)

    await together(*[partial(hold, own) for own in range(3)])
    assert not await atomix.lock(path).holders()
