"""Fixtures that give each test an empty Atomix server.

pytest loads this plugin in each project that has the package installed. So the plugin has no hooks, and
imports the client only when a test asks for one.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from atomix_client import AsyncClient, Client

    from ._server import Server


@pytest.fixture(scope="session")
def _atomix_server() -> Iterator[Server]:
    from ._server import Server

    with closing(Server()) as server:
        yield server


@pytest.fixture
def atomix_url(_atomix_server: Server, monkeypatch: pytest.MonkeyPatch) -> str:
    """The URL of an empty server. During the test, `Client()` and the command line use that server."""
    _atomix_server.reset()
    for name in list(os.environ):
        if name.startswith(("ATOMIX_TOKEN", "ATOMIX_TLS_", "ATOMIX_CLUSTER")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("ATOMIX_URL", _atomix_server.url)
    monkeypatch.setenv("ATOMIX_CLUSTER", _atomix_server.address)
    return _atomix_server.url


@pytest.fixture
def atomix(atomix_url: str) -> Iterator[Client]:
    """A client of an empty server."""
    from atomix_client import Client

    with Client(atomix_url) as client:
        yield client


@pytest.fixture
def async_atomix(atomix: Client, atomix_url: str) -> AsyncClient:
    """The same client for asyncio. It works in any event loop."""
    from atomix_client import AsyncClient

    client = AsyncClient(atomix_url)
    # The client then closes with `atomix`, which needs no event loop.
    client._link = atomix._link
    return client
