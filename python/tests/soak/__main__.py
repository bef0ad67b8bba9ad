"""Runs both Python APIs behind round-robin nginx, while killing and freezing servers and Python processes.

The test checks that no two clients ever have a valid hold on the lock at the same time, that each task's
transaction is applied exactly once, and that each view matches its map.
"""

import argparse
import itertools
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from atomix_client import Client, TaskCounts
from tests.support.faces import for_threads
from tests.support.servers import (
    ROOT,
    SHORT,
    WAIT,
    Cluster,
    forget_environment,
    reserve_address,
    running,
    until,
)

from .actor import digest
from .bugs import BUGS, copy_package
from .history import History

NGINX = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
ACTORS = 4


def start_nginx(stack: ExitStack, folder: Path, servers: list[str]) -> str:
    """Starts nginx with the manual's configuration, and returns its address."""
    assert NGINX
    address = reserve_address(stack)
    text = (ROOT / "docs/operations/http.md").read_text().split("```nginx\n")[1].split("```")[0]
    for port, replacement in zip((8700, 9701, 9702, 9703), (address, *servers), strict=True):
        assert f"127.0.0.1:{port}" in text, "the manual's configuration has other addresses"
        text = text.replace(f"127.0.0.1:{port}", replacement)
    (folder / "nginx.conf").write_text(text)
    stack.enter_context(
        running(
            NGINX,
            "-p",
            folder,
            "-c",
            "nginx.conf",
            "-e",
            "nginx.log",
            "-g",
            "daemon off; master_process off;",
        )
    )
    return address


def comes_true(condition: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + WAIT / 2
    while not (is_true := condition()) and time.monotonic() < deadline:
        time.sleep(0.2)
    return is_true


def freeze(process: subprocess.Popen[str], seconds: float) -> None:
    process.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    process.send_signal(signal.SIGCONT)


class Soak:
    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.stack = stack
        self.folder = folder
        self.cluster = Cluster(stack, folder, 3)
        for number in range(3):
            self.cluster.start(number)
        self.url = start_nginx(stack, folder, self.cluster.http)
        atomix = stack.enter_context(Client(self.url, timeout=120))
        self.table = atomix.map("/map", int, key=int)
        self.applied = atomix.map("/applied", int, key=int)
        self.tasks = atomix.task_queue("/tasks", int)
        self.history = History(folder / "history")
        self.actors = [self.start_actor(number) for number in range(ACTORS)]
        self.submitted = 0
        self.faults: Counter[str] = Counter()
        self.findings: dict[str, list[str]] = {"holders": [], "tasks": [], "views": [], "progress": []}
        until(lambda: len(self.history.read().views) == ACTORS and self.history.holds)

    def start_actor(self, number: int) -> subprocess.Popen[str]:
        source = Path(__file__).with_name("actor.py").read_text()
        code = (
            for_threads(source) + "main()" if number % 2 else source + "import asyncio; asyncio.run(main())"
        )
        environment = {**os.environ, "ATOMIX_URL": self.url, "PYTHONPATH": f"{self.folder}:{ROOT / 'python'}"}
        with self.history.file.open("a") as out, (self.folder / f"actor-{number}.log").open("a") as log:
            return self.stack.enter_context(
                running(sys.executable, "-c", code, env=environment, stdout=out, stderr=log)
            )

    def produce(self, stop: threading.Event) -> None:
        while not stop.wait(0.25):
            number = self.submitted
            self.tasks.submit(number)
            self.submitted += 1
            self.table.put(number, number)
            if number % 2:
                self.table.remove(number - random.randrange(50))
            else:
                self.table.put(number - random.randrange(50), number)

    def holder(self) -> int:
        return self.number_of(next(reversed(self.history.read().holds.values())).pid)

    def number_of(self, pid: int) -> int:
        return next((number for number, actor in enumerate(self.actors) if actor.pid == pid), 0)

    def kill_holder(self) -> None:
        self.replace_actor(self.holder())

    def kill_worker_after_commit(self) -> None:
        commits = len(self.history.read().committers)
        until(lambda: len(self.history.read().committers) > commits)
        self.replace_actor(self.number_of(self.history.committers[-1]))

    def replace_actor(self, number: int) -> None:
        self.actors[number].kill()
        self.actors[number].wait()
        self.actors[number] = self.start_actor(number)
        time.sleep(SHORT)

    def freeze_holder(self) -> None:
        freeze(self.actors[self.holder()], random.uniform(0.5, 2) * SHORT)

    def kill_server(self) -> None:
        number = random.randrange(3)
        self.cluster.kill(number)
        time.sleep(random.uniform(1, 3))
        self.cluster.start(number)

    def freeze_server(self) -> None:
        freeze(self.cluster.servers[random.randrange(3)], random.uniform(0.5, 2) * SHORT)

    def kill_server_behind_frozen_holder(self) -> None:
        """The map changes while the actor can't reconnect, so its view has a real gap."""
        actor = self.actors[self.holder()]
        actor.send_signal(signal.SIGSTOP)
        self.kill_server()
        time.sleep(1)
        actor.send_signal(signal.SIGCONT)

    def disturb(self, fault: Callable[[], None]) -> None:
        stop = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(self.produce, stop)
            try:
                time.sleep(1.5)
                fault()
                time.sleep(0.5)
            finally:
                stop.set()
        load.result()
        self.faults[fault.__name__] += 1

    def check(self) -> None:
        holds = len(self.history.read().holds)
        expected = digest(dict(self.table.items()))
        if not comes_true(
            lambda: all(self.history.read().views.get(it.pid) == expected for it in self.actors)
        ):
            self.findings["views"].append("a view differs from its map")
        if not comes_true(lambda: len(self.history.read().holds) > holds):
            self.findings["progress"].append("the lock gets no new holder")
        if any(it.poll() is not None for it in (*self.actors, *self.cluster.servers.values())):
            self.findings["progress"].append("an actor or a server has ended by itself")
        self.findings["holders"] = self.history.overlaps()
        self.check_tasks(allowed=(0, 1))

    def check_tasks(self, allowed: tuple[int, ...]) -> None:
        applied = Counter(dict(self.applied.items()))
        wrong = (task for task in range(self.submitted) if applied[task] not in allowed)
        self.findings["tasks"] = [f"task {task} was applied {applied[task]} times" for task in wrong]

    def run(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        faults = itertools.cycle(
            [
                self.kill_worker_after_commit,
                self.kill_holder,
                self.kill_server_behind_frozen_holder,
                self.freeze_server,
                self.freeze_holder,
                self.kill_server,
            ]
        )
        while time.monotonic() < end:
            self.disturb(next(faults))
            self.check()
            if any(self.findings.values()):
                return
        if comes_true(lambda: self.tasks.counts() == TaskCounts(0, 0, 0, 0, False)):
            self.check_tasks(allowed=(1,))
        else:
            self.findings["progress"].append(f"tasks are left: {self.tasks.counts()}")


def main() -> int:
    parser = argparse.ArgumentParser("python/check soak", description=__doc__)
    parser.add_argument("--seconds", type=float, default=600, help="time of the faults; a finding ends them")
    parser.add_argument(
        "--plant", choices=BUGS, help="succeed only if this bug's checker, and no other, fails"
    )
    arguments = parser.parse_args()
    if not NGINX:
        parser.error("needs nginx")
    if not arguments.seconds > 0:
        parser.error("--seconds must be above 0")
    forget_environment()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    bug = BUGS.get(arguments.plant)
    folder = Path(tempfile.mkdtemp(prefix="atomix-soak-"))
    print(f"after a failure, the logs stay in {folder}", flush=True)
    copy_package(folder, bug)
    with ExitStack() as stack:
        soak = Soak(stack, folder)
        soak.run(arguments.seconds)
    print(f"{len(soak.history.holds)} holds, {soak.submitted} tasks, faults: {dict(soak.faults)}")
    for checker, findings in soak.findings.items():
        print(f"{checker}: {'; '.join(findings[:3]) or 'ok'}")
    if [checker for checker, findings in soak.findings.items() if findings] != ([bug.checker] if bug else []):
        print("FAILED")
        return 1
    print(f"caught {arguments.plant}" if bug else "passed")
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
