"""Compares the client's CPU time for a read, a write and a lock with kazoo and with an earlier release.

Each client runs in its own process, with one caller and one server on the loopback interface. The clients
take turns in each round.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from tests.support.servers import ROOT, Cluster, forget_environment, read_line, reserve_address, running

CALLS = ("read", "write", "lock")
KAZOO = """
import logging
from kazoo.client import KazooClient
logging.disable()
client = KazooClient(address, timeout=60, connection_retry={"max_tries": -1, "max_delay": 1})
client.start(60)
client.create("/key", value.encode())
def read(): assert client.get("/key")[0].decode() == value
def write(): client.set("/key", value.encode())
mutex = client.Lock("/lock")
"""
ATOMIX = """
from atomix_client import Client
client = Client(address)
table = client.map("/map", str)
table.put("key", value)
def read(): assert table.get("key") == value
def write(): table.put("key", value)
mutex = client.lock("/lock")
"""
PROGRAM = """
import sys, time
address, count, value = sys.argv[1], int(sys.argv[2]), "v" * 100
{client}
def lock():
    with mutex: pass
for line in sys.stdin:
    call = globals()[line.strip()]
    began = time.process_time()
    for _ in range(count): call()
    print((time.process_time() - began) / count * 1000, flush=True)
"""


def start_zookeeper(stack: ExitStack, folder: Path, jar: Path) -> str:
    address = reserve_address(stack)
    host, port = address.split(":")
    settings = folder / "zoo.cfg"
    settings.write_text(
        f"dataDir={folder}\nclientPortAddress={host}\nclientPort={port}\nadmin.enableServer=false\n"
    )
    server = "org.apache.zookeeper.server.ZooKeeperServerMain"
    stack.enter_context(running("java", "-cp", jar, server, settings, stdout=subprocess.DEVNULL))
    return address


def measure(client: subprocess.Popen[str], call: str) -> float:
    print(call, file=client.stdin, flush=True)
    return float(read_line(client))


def report(call: str, rounds: list[list[float]]) -> None:
    cells = []
    for times in zip(*rounds, strict=True):
        ratio = median(time / row[0] for time, row in zip(times, rounds, strict=True))
        cells.append(f"{median(times):.2f} ({min(times):.2f} to {max(times):.2f}), {ratio:.2f}x")
    print(f"| {call} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser("python/check cost", description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--calls", type=int, default=300, help="calls in one round")
    parser.add_argument("--before", default="fcd4782", help="commit of the package to compare with")
    parser.add_argument("--zookeeper", type=Path, default="/usr/share/java/zookeeper.jar")
    arguments = parser.parse_args()
    if not (shutil.which("java") and arguments.zookeeper.exists()):
        parser.error("needs ZooKeeper: run `apt install zookeeper`, or install Java and give --zookeeper")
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

        def start(client: str, address: str, root: Path) -> subprocess.Popen[str]:
            line = (sys.executable, "-c", PROGRAM.format(client=client), address, str(arguments.calls))
            variables = os.environ | {"PYTHONPATH": str(root / "python/src")}
            return stack.enter_context(
                running(*line, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            )

        cluster = Cluster(stack, folder, 1)
        cluster.start(0)
        url = cluster.http[0]
        zookeeper = start_zookeeper(stack, folder, arguments.zookeeper)
        clients = [start(KAZOO, zookeeper, ROOT), start(ATOMIX, url, ROOT), start(ATOMIX, url, folder)]
        print(f"| ms | kazoo | the package | that of {arguments.before} |\n|---|--:|--:|--:|")
        for call in CALLS:
            _warm_up, *rounds = ([measure(it, call) for it in clients] for _ in range(arguments.rounds + 1))
            report(call, rounds)


if __name__ == "__main__":
    main()
