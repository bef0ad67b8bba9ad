"""Several clients together never get more permits than a rate limiter promises."""

import asyncio
import time
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path

from atomix_client import AsyncClient
from tests.support.servers import WAIT, Cluster, cli
from tests.support.tasks import until

PER_SECOND = 20
BURST = 3


async def test_three_clients_keep_the_bound_when_the_leader_dies(stack: ExitStack, tmp_path: Path) -> None:
    cluster = Cluster(stack, tmp_path, 3)
    for number in range(3):
        cluster.start(number)
    permitted: list[tuple[float, float, int]] = []
    is_over = False

    async def call(client: AsyncClient, cost: int, waits: bool) -> None:
        limiter = client.rate_limiter("/partner", PER_SECOND, 1, burst=BURST)
        while not is_over:
            began = time.monotonic()
            if waits:
                await limiter.acquire("k", cost)
            if waits or await limiter.try_acquire("k", cost):
                permitted.append((began, time.monotonic(), cost))
            # The pause of the waiting callers gives the others a chance.
            await asyncio.sleep(0.3 if waits else 0.005)

    async with AsyncExitStack() as clients:
        callers = []
        for _ in range(3):
            client = await clients.enter_async_context(AsyncClient(cluster.http, timeout=WAIT))
            callers += [asyncio.create_task(call(client, *it)) for it in ((1, False), (2, True))]
        await until(lambda: len(permitted) >= 20)
        cluster.kill(await asyncio.to_thread(leader_of, cluster))
        before = len(permitted)
        await until(lambda: len(permitted) >= before + 25)
        is_over = True
        await asyncio.gather(*callers)
    for start, _, _ in permitted:
        for end in (end for _, end, _ in permitted if end > start):
            used = sum(cost for began, ended, cost in permitted if began >= start and ended <= end)
            assert used <= BURST + PER_SECOND * (end - start + 0.001)


def leader_of(cluster: Cluster) -> int:
    rows = cli(f"status --cluster {','.join(cluster.members)}").splitlines()
    return next(cluster.members.index(row[1]) for row in map(str.split, rows) if row[2:3] == ["leader"])
