"""Runs each scenario once for each client."""

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Protocol

import pytest

from atomix_client import QueueSettings
from tests.support.servers import BINARY, WAIT

from .driver import ADAPTERS, Driver
from .network import Network
from .server import Observer, Server


class Launch(Protocol):
    """Starts a process of the client. By default, its timeouts are too long for a scenario to reach."""

    def __call__(self, *, timeout: int = WAIT, session_timeout: int = 5 * WAIT) -> Driver: ...


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    excluded = [name for mark in metafunc.definition.iter_markers("without") for name in mark.args]
    metafunc.parametrize("client", [name for name in ADAPTERS if name not in excluded])


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with ExitStack() as stack:
        yield Server(stack, tmp_path_factory.mktemp("server"))


@pytest.fixture
def network(server: Server) -> Network:
    return server.network


@pytest.fixture
def observer(server: Server, path: str) -> Observer:
    observer = Observer(server.client, path)
    observer.tasks.configure(QueueSettings(backoff=(0.001, 0.001)))
    return observer


@pytest.fixture
def launch(client: str, server: Server, observer: Observer, path: str) -> Iterator[Launch]:
    if not all(ADAPTERS[client]):
        pytest.skip(f"set {client.upper()}_ADAPTER, or let `python/check` build the adapter")
    places = {"cluster": server.proxied_address, "url": server.proxied_url, "path": path, "binary": BINARY}

    def launch(*, timeout: int = WAIT, session_timeout: int = 5 * WAIT) -> Driver:
        driver = Driver(scopes, client, {**places, "timeout": timeout, "session_timeout": session_timeout})
        processes.callback(driver.kill)
        return driver

    with ExitStack() as scopes, ExitStack() as processes:
        yield launch
