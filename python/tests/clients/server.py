"""The server that the scenarios run against, and the scenario's own access to it."""

import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from atomix_client import Client
from tests.support.servers import BINARY, WAIT, cli, reserve_address, running

from .network import Network


class Server:
    """One server with a data directory, which the clients under test can only reach through `network`."""

    def __init__(self, stack: ExitStack, folder: Path, flags: str = "") -> None:
        self._stack = stack
        self._flags = flags
        self._folder = folder
        self._flags = flags
        self.address, self._http = reserve_address(stack), reserve_address(stack)
        self.network = stack.enter_context(closing(Network()))
        # Native clients dial the address that a server advertises, so that must be the proxy's.
        self.proxied_address = self.network.route_to(self.address, is_advertised=True)
        self.proxied_url = f"http://{self.network.route_to(self._http)}"
        self.client = stack.enter_context(Client(self._http, timeout=WAIT))
        """A client that the network's faults don't affect."""
        self._process = self._start()

    def restart(self) -> None:
        """Kills the server and its gateway, and starts them again."""
        self._process.kill()
        self._process.wait()
        self._process = self._start()

    def publish(self, topic: str, message: str) -> int:
        """Publishes a message, and returns how many subscriptions the cluster sent it to."""
        return int(cli(f"topic publish {topic} {message} --timeout 1m --cluster {self.address}"))

    def _start(self) -> subprocess.Popen[str]:
        line = f"serve --data-dir data --listen {self.address} --http {self._http}"
        line += f" --advertise {self.proxied_address} --bootstrap {self.proxied_address} {self._flags}"
        with (self._folder / "server.log").open("a") as log:
            process = self._stack.enter_context(running(BINARY, *line.split(), cwd=self._folder, stderr=log))
        self.network.server_process = process.pid
        # Wait until the server works.
        self.client.number("/starts").add()
        return process


class Observer:
    """Handles for the resources of one scenario, with which it checks results and acts as a rival."""

    def __init__(self, client: Client, path: str) -> None:
        self.client = client
        self.map = client.map(f"{path}/map", str)
        self.users: Any = client.map(f"{path}/users")
        self.counter = client.number(f"{path}/counter")
        self.tasks = client.task_queue(f"{path}/tasks", str)
        self.lock = client.lock(f"{path}/lock", timeout=WAIT)
        self.topic = client.topic(f"{path}/topic", str)
        self.journal = client.journal(f"{path}/journal", str)

    def waiting(self) -> list[str]:
        return [task.data for task in self.tasks.list("waiting")]

    def in_hand(self) -> int:
        return self.tasks.counts().in_hand

    def has_no_tasks(self) -> bool:
        """Returns whether all tasks are done or dead."""
        counts = self.tasks.counts()
        return not (counts.due or counts.delayed or counts.in_hand)
