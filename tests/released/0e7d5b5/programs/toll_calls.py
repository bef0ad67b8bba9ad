"""Uses what 0.2.0 added. `ATOMIX_URL` names a server, and the argument is an unused path."""

import asyncio
import math
import sys
from datetime import timedelta

from atomix_client import AsyncClient, Change, Client, Decision, NotAcquired, RateLimiter, Synced

AT = sys.argv[1]
WAIT = 60
HOUR = timedelta(hours=1)


def rate_limiter(atomix: Client) -> None:
    gates: RateLimiter = atomix.rate_limiter(f"{AT}/gates", 1, HOUR, burst=3)
    gates.acquire("north", 1, timeout=WAIT)
    assert gates.peek("north").remaining == 2
    assert gates.try_acquire("north", cost=2)
    rejection: Decision = gates.try_acquire("north")
    assert not rejection.is_permitted and rejection.retry_after > 1800
    try:
        gates.acquire("north", timeout=WAIT)
    except NotAcquired:
        pass
    else:
        raise AssertionError("the next permit takes an hour")
    gates.reset("north")
    assert gates.peek("north").remaining == 3


def task_controls(atomix: Client) -> None:
    cars = atomix.task_queue(f"{AT}/cars", str)
    truck = cars.submit("truck", delay=HOUR)
    cars.submit("van", delay=HOUR, key="van")
    assert cars.run_now(truck.id)
    attempt = cars.take(WAIT)
    assert attempt and attempt.data == "truck"
    assert cars.abort(truck.id)
    assert cars.run_now_by_key("van") and cars.abort_by_key("van") and not cars.abort_by_key("van")

    assert cars.resumes_in() is None
    cars.pause_for(HOUR)
    assert (cars.resumes_in() or 0) > 1800


def maps(atomix: Client) -> None:
    prices = atomix.map(f"{AT}/prices", float)
    prices.put("tank", math.inf)
    assert prices.get_many(["tank", "bike"]) == [math.inf, None]
    assert prices.get_many(["bike"], 0.0) == [0.0]
    with prices.watch(syncing=True) as watch:
        items = iter(watch)
        assert isinstance(next(items), Change) and isinstance(next(items), Synced)
    photos = atomix.map(f"{AT}/photos", bytes)
    photos.put("plate", b"\xff\x00")
    assert photos.get("plate") == b"\xff\x00"


async def with_asyncio() -> None:
    async with AsyncClient(timeout=WAIT, session_timeout=WAIT) as atomix:
        lanes = atomix.rate_limiter(f"{AT}/lanes", limit=2, period=HOUR)
        await lanes.acquire(7)
        assert await lanes.try_acquire(7) and not await lanes.peek(7)
        await lanes.reset(7)

        ferries = atomix.task_queue(f"{AT}/ferries", int)
        ferry = await ferries.submit(1, delay=HOUR)
        assert await ferries.run_now(ferry.id) and await ferries.abort(ferry.id)
        await ferries.pause_for(60)
        assert await ferries.resumes_in()
        assert await atomix.map(f"{AT}/prices", float).get_many(["tank"]) == [math.inf]


if __name__ == "__main__":
    with Client(timeout=WAIT, session_timeout=WAIT) as client:
        rate_limiter(client)
        task_controls(client)
        maps(client)
    asyncio.run(with_asyncio())
