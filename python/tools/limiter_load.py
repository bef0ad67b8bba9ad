"""Makes calls to a map or a rate limiter in a closed loop, for `cargo xtask bench rate-limiter`.

The only argument is the plan, as JSON. After each of the plan's pauses, this prints the number of calls so
far and the time in seconds.
"""

import asyncio
import json
import random
import sys
import time
from typing import Any

from atomix_client.aio import Client


async def run(plan: dict[str, Any]) -> None:
    first, count = plan["keys"]["first"], plan["keys"]["count"]
    acquire = plan["acquire"]
    calls = 0
    is_over = False

    async def put(client: Client) -> None:
        nonlocal calls
        table = client.map(plan["map"], int)
        while not is_over:
            await table.put(f"k{first + random.randrange(count):019}", 1)
            calls += 1

    async def limit(client: Client) -> None:
        nonlocal calls
        limiter = client.rate_limiter(plan["limiter"], 1, acquire["period_ms"] / 1000, burst=acquire["burst"])
        while not is_over:
            decision = await limiter.try_acquire(f"k{first + random.randrange(count):019}", acquire["cost"])
            if decision.is_permitted != acquire["is_permitted"]:
                raise RuntimeError(f"got the wrong result for {acquire}")
            if not decision.is_permitted:
                # A rejection that the client remembers may return without letting other tasks run.
                await asyncio.sleep(0)
            calls += 1

    async with Client(plan["url"]) as client:
        callers = asyncio.gather(*((limit if acquire else put)(client) for _ in range(plan["callers"])))
        for pause in plan["pauses"]:
            await asyncio.sleep(pause)
            print(json.dumps([calls, time.monotonic()]), flush=True)
        is_over = True
        await callers


if __name__ == "__main__":
    asyncio.run(run(json.loads(sys.argv[1])))
