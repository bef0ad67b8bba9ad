"""Runs pytest on itself, to use the package's fixtures. `ATOMIX` names the server binary."""

import asyncio
import os
import sys

import pytest

from atomix_client import AsyncClient, Client


@pytest.mark.parametrize("run", [1, 2])
def test_each_test_gets_an_empty_server(atomix: Client, run: int) -> None:
    ships = atomix.number("/harbor/ships")
    assert ships.get() == 0
    ships.add(run)
    assert ships.get() == run


def test_all_clients_use_that_server(atomix: Client, async_atomix: AsyncClient, atomix_url: str) -> None:
    assert os.environ["ATOMIX_URL"] == atomix_url
    atomix.value("/harbor/tide", str).set("high")
    with Client() as implicit, Client(atomix_url) as explicit:
        assert implicit.value("/harbor/tide").get() == explicit.value("/harbor/tide").get() == "high"

    async def read() -> str | None:
        return await async_atomix.value("/harbor/tide", str).get()

    assert asyncio.run(read()) == "high"


if __name__ == "__main__":
    # The package is only on the path, so pytest can't find the plugin through its entry point.
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    options = ["-q", "-p", "pytest_atomix", "-p", "no:cacheprovider", "-c", os.devnull, "--rootdir", "."]
    sys.exit(pytest.main([*options, __file__]))
