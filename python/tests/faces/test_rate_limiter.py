"""A rate limiter permits what its rate allows, and charges each call once."""

import time
from contextlib import ExitStack
from datetime import timedelta
from typing import Any

import pytest

from atomix_client import Closed, Decision, NotAcquired, NotDone, Unavailable, Unknown
from atomix_client.aio import Client, RateLimiter
from pytest_atomix import Faults
from tests.support.relay import Relay
from tests.support.servers import WAIT
from tests.support.tasks import sleep, together, until

HOUR = timedelta(hours=1)


def acquisitions(relay: Relay) -> int:
    return sum(b"rate-limiters/acquire" in request for request in relay.requests)


async def test_each_key_has_its_own_burst(atomix: Client, path: str) -> None:
    logins = atomix.rate_limiter(path, 1, HOUR, burst=3)
    assert await logins.peek("ada", 3) and await logins.try_acquire("ada", 2) == Decision(True, 1, 0)
    rejected = await logins.try_acquire("ada", 2)
    assert not rejected and rejected.remaining == 1 and 3600 - WAIT < rejected.retry_after <= 3600.001
    assert await logins.try_acquire("ada") and not await logins.peek("ada")
    assert await logins.try_acquire("a/b?c=ü &", 3) and await logins.try_acquire(7, 3)
    assert not await logins.try_acquire("7")
    for timeout in (0, 600):
        with pytest.raises(NotAcquired):
            await logins.acquire("ada", timeout=timeout)
    await logins.reset("ada")
    await logins.acquire("ada", 3, timeout=0)


async def test_a_refund_is_visible_immediately_and_limits_need_one_client(
    atomix: Client, relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.limiting.MEMORY_TIME", WAIT)
    tokens = atomix.rate_limiter(path, 1, HOUR, burst=3)
    assert (await tokens.try_acquire("k", 3)).full_after == 3 * 3600
    for _ in range(2):
        rejected = await tokens.try_acquire("k", 2)
        assert rejected.full_after == pytest.approx(rejected.retry_after + 3600, abs=1)
    await tokens.settle("k", estimated=3, actual=1)
    assert await tokens.try_acquire("k", 2)
    with pytest.raises(ValueError, match="actual"):
        await tokens.settle("k", estimated=1, actual=-1)
    async with Client(relay.url) as far:
        for limits in ([], [(tokens, "a", 1), (far.rate_limiter(path, 1, HOUR), "b", 1)]):
            with pytest.raises(ValueError, match="limits"):
                await RateLimiter.try_acquire_all(limits)
    with pytest.raises(NotDone, match="same bucket"):
        await RateLimiter.try_acquire_all([(tokens, "a", 1)] * 2)


async def test_a_caller_that_waits_as_advised_is_permitted(atomix: Client, path: str) -> None:
    calls = atomix.rate_limiter(path, 2, 1, burst=1)
    while await calls.try_acquire("k"):
        pass
    # This is usually the remembered rejection.
    if not (rejected := await calls.try_acquire("k")):
        await sleep(rejected.retry_after)
        assert await calls.try_acquire("k")


async def test_a_rejection_is_remembered_until_a_reset(
    relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.limiting.MEMORY_TIME", WAIT)
    async with Client(relay.url) as far:
        calls = far.rate_limiter(path, 3, HOUR)
        assert await calls.try_acquire("k", 2) and not await calls.try_acquire("k", 2)
        sent = acquisitions(relay)
        for _ in range(100):
            assert not await far.rate_limiter(path, 3, HOUR).try_acquire("k", 2)
        assert acquisitions(relay) == sent
        assert await calls.try_acquire("k", 1)
        await calls.reset("k")
        assert await calls.try_acquire("k", 2)


async def test_another_clients_reset_is_noticed(atomix: Client, relay: Relay, path: str) -> None:
    async with Client(relay.url) as far:
        calls = far.rate_limiter(path, 1, HOUR)
        assert await calls.try_acquire("k") and not await calls.try_acquire("k")
        await atomix.rate_limiter(path, 1, HOUR).reset("k")
        await sleep(0.1)
        assert await calls.try_acquire("k")


async def test_a_retried_call_is_charged_once(relay: Relay, path: str) -> None:
    async with Client(relay.url, timeout=2) as far:
        calls = far.rate_limiter(path, 1, HOUR, burst=4)
        relay.answers_to_lose = 1
        assert await calls.try_acquire("k")
        relay.answers_to_lose = 1
        await calls.acquire("k")
        relay.answers_to_lose = 1000
        with pytest.raises(Unknown) as error:
            await calls.try_acquire("k")
        relay.answers_to_lose = 0
        assert (await far.retry(error.value)).is_permitted
        assert await calls.try_acquire("k") == Decision(True, 0, 0)


async def test_waiters_are_paced_even_beyond_one_requests_wait(
    atomix: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.limiting.SPARE_WAIT", 0.05)
    monkeypatch.setattr("atomix_client._core.limiting.WAITERS", 3)
    calls = atomix.rate_limiter(path, 10, 1, burst=1)
    began = time.monotonic()
    await together(*[lambda: calls.acquire("k", timeout=WAIT)] * 6)
    assert time.monotonic() - began > 0.49


async def test_a_waiter_holds_up_neither_another_period_nor_a_higher_limit(
    relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.limiting.WAITERS", 1)
    monkeypatch.setattr("atomix_client._core.limiting.SPARE_WAIT", 900)
    async with Client(relay.url) as far:
        slow = far.rate_limiter(path, 1, 600)
        await slow.acquire("k")

        async def use_other_rates() -> None:
            await until(lambda: acquisitions(relay) >= 2)
            await far.rate_limiter(path, 1, 1).acquire("k", timeout=WAIT)
            await far.rate_limiter(path, 600_000, 600).acquire("k", timeout=WAIT)

        await together(lambda: slow.acquire("k"), use_other_rates)


async def test_a_wait_ends_at_its_timeout_or_when_the_client_closes(
    relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.limiting.WAITERS", 1)
    far = Client(relay.url)
    calls = far.rate_limiter(path, 1, 600)
    await calls.acquire("k")

    async def wait() -> None:
        with pytest.raises(Closed):
            await calls.acquire("k")

    async def close() -> None:
        await until(lambda: acquisitions(relay) >= 3)
        with pytest.raises(NotAcquired):
            await calls.acquire("k", timeout=0.1)
        await far.close()

    await together(wait, close)


async def test_an_outage_fails_a_try_but_not_a_wait(far: Client, faults: Faults, path: str) -> None:
    calls = far.rate_limiter(path, 1, HOUR)
    outage = ExitStack()
    outage.enter_context(faults.outage())

    async def fail() -> None:
        with outage:
            for call in (lambda: calls.try_acquire("k"), lambda: calls.acquire("k", timeout=0.1)):
                with pytest.raises(Unavailable):
                    await call()

    await together(lambda: calls.acquire("k"), fail)
    assert not await calls.peek("k")


async def test_bad_arguments_are_rejected_without_a_request(relay: Relay, path: str) -> None:
    far = Client(relay.url)
    rates: list[Any] = [(0, 1), (1.5, 1), (True, 1), (2**53, 1), (1, 0), (1, "1s"), (1, None), (1, 1e9)]
    for rate in rates:
        with pytest.raises((TypeError, ValueError), match=r"limit|period|duration"):
            far.rate_limiter(path, *rate)
    with pytest.raises(ValueError, match="burst"):
        far.rate_limiter(path, 1, 1, burst=0)
    calls = far.rate_limiter(path, 5, 1)
    arguments: list[Any] = [("k", 0), ("k", 6), ("k", 0.5), (None, 1), (b"k", 1)]
    for call in (calls.try_acquire, calls.acquire, calls.peek):
        for key, cost in arguments:
            with pytest.raises((TypeError, ValueError), match=r"cost|key"):
                await call(key, cost)
    assert not relay.requests
