"""Compares the CPU time of a read, a write and a lock with redis-py and with an earlier commit.

Each client runs in its own process, with one caller and one server on the loopback interface. Both servers
sync every write to disk, and the clients take turns in each round. A cell shows the median microseconds of
the client and the server, and the median ratio of their sum to that of redis-py. Set ATOMIX to an optimized
binary, because the default is a debug build.
"""

import argparse
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.support.servers import (
    ROOT,
    Cluster,
    forget_environment,
    read_line,
    reserve_address,
    running,
    until,
)
from tools.generate import synchronous

CALLS = ("write", "read", "lock")
REDIS = """
import redis, redis.asyncio
client = (redis.asyncio if is_async else redis).from_url(f"redis://{address}", decode_responses=True)
get, put, mutex = client.get, client.set, client.lock("lock")
"""
ATOMIX = """
from atomix_client import AsyncClient, Client
client = (AsyncClient if is_async else Client)(address)
table = client.map("/map", str)
get, put, mutex = table.get, table.put, client.lock("/lock")
"""
PROGRAM = """
import asyncio, sys, time
address, count, value = sys.argv[1], int(sys.argv[2]), "v" * 100
is_async = {is_async}
{client}
async def write(): await put("key", value)
async def read(): assert await get("key") == value
async def lock():
    async with mutex: pass
async def main():
    for line in sys.stdin:
        call = globals()[line.strip()]
        began = time.process_time()
        for _ in range(count): await call()
        print(time.process_time() - began, flush=True)
asyncio.run(main()) if is_async else main()
"""


class Cost(NamedTuple):
    """The microseconds of CPU time for one call."""

    client: float
    server: float


class Pair(NamedTuple):
    client: subprocess.Popen[str]
    server: subprocess.Popen[str]

    def measure(self, call: str, count: int) -> Cost:
        before = self._server_seconds()
        print(call, file=self.client.stdin, flush=True)
        client = float(read_line(self.client))
        return Cost(client / count * 1e6, (self._server_seconds() - before) / count * 1e6)

    def _server_seconds(self) -> float:
        # This is what `clock_getcpuclockid` returns on Linux. The times in /proc count only whole ticks.
        return time.clock_gettime(~self.server.pid << 3 | 2)


def start_redis(stack: ExitStack, folder: Path, address: str) -> subprocess.Popen[str]:
    host, port = address.split(":")
    flags = f"--bind {host} --port {port} --appendonly yes --appendfsync always".split()
    server = stack.enter_context(
        running("redis-server", *flags, "--save", "", cwd=folder, stdout=subprocess.DEVNULL)
    )

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    until(is_listening)
    return server


def report(name: str, rounds: list[list[Cost]]) -> None:
    cells = []
    for costs in zip(*rounds, strict=True):
        ratio = median(sum(cost) / sum(row[0]) for cost, row in zip(costs, rounds, strict=True))
        client, server = map(median, zip(*costs, strict=True))
        cells.append(f"{client:.0f} + {server:.0f} ({ratio:.1f}x)")
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser("python/check cost", description=__doc__)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--calls", type=int, default=100, help="calls in one round")
    parser.add_argument("--before", default="7678d3b", help="commit of the package to compare with")
    arguments = parser.parse_args()
    if not shutil.which("redis-server"):
        parser.error("needs Redis: run `apt install redis-server`")
    if min(arguments.rounds, arguments.calls) < 1:
        parser.error("--rounds and --calls must be above 0")
    forget_environment()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        archive = folder / "before.zip"
        subprocess.run(
            ["git", "archive", "-o", archive, arguments.before, "python/src"], cwd=ROOT, check=True
        )
        shutil.unpack_archive(archive, folder)

        def start(client: str, is_async: bool, address: str, root: Path) -> subprocess.Popen[str]:
            code = PROGRAM.format(client=client, is_async=is_async)
            line = ("-c", code if is_async else synchronous(code), address, str(arguments.calls))
            variables = os.environ | {"PYTHONPATH": str(root / "python/src")}
            return stack.enter_context(
                running(sys.executable, *line, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            )

        cluster = Cluster(stack, folder, 1)
        cluster.start(0)
        redis_address = reserve_address(stack)
        redis = start_redis(stack, folder, redis_address)
        print(f"| Call | redis-py | This package | That of {arguments.before} |\n|---|--:|--:|--:|")
        for is_async in (False, True):
            pairs = [Pair(start(REDIS, is_async, redis_address, ROOT), redis)]
            for root in (ROOT, folder):
                pairs.append(Pair(start(ATOMIX, is_async, cluster.http[0], root), cluster.servers[0]))
            for call in CALLS:
                _warm_up, *rounds = (
                    [pair.measure(call, arguments.calls) for pair in pairs]
                    for _ in range(arguments.rounds + 1)
                )
                report(f"{call}, asyncio" if is_async else call, rounds)


if __name__ == "__main__":
    main()
