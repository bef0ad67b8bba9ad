"""The fixtures, in a user's project."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.servers import BINARY, ROOT, until

TESTS = """
import asyncio, functools, os, pytest, sys

@functools.cache
def own_client():
    import atomix_client
    return atomix_client.Client()

@pytest.mark.parametrize("turn", range(4))
def test_empty(atomix, async_atomix, turn):
    assert own_client().number("/a b").add(1) == atomix.number("/a b/c").add(1) == 1
    assert asyncio.run(async_atomix.number("/a b").get()) == 1
    assert atomix.lock("/lock").try_acquire()
    with atomix.lock("/leaked", timeout=0), own_client().lock("/own"):
        pass
    if turn == 2:
        own_client().guard = own_client().lock("/leaked").try_acquire()
    with open("servers", "a") as file:
        print(os.environ["ATOMIX_CLUSTER"], file=file)

def test_crash(atomix_url):
    with open("servers", "a") as file:
        print(atomix_url, file=file)
    os._exit(1)

def test_unrelated():
    assert "atomix_client" not in sys.modules and os.environ["ATOMIX_TOKEN"] == "production"
"""


def run(folder: Path, arguments: str, binary: str = BINARY) -> str:
    (folder / "test_user.py").write_text(TESTS)
    variables = {
        "ATOMIX": binary,
        "ATOMIX_TOKEN": "production",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTHONPATH": str(ROOT / "python/src"),
        "PYTHONPYCACHEPREFIX": sys.pycache_prefix or "",
    }
    line = [sys.executable, "-m", "pytest", "-p", "pytest_atomix", "-Werror", *arguments.split()]
    return subprocess.run(line, cwd=folder, env=variables, stdout=subprocess.PIPE, text=True).stdout


def has_ended(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(address.rpartition(":")[2]))) != 0


def test_each_test_begins_empty_also_after_a_leaked_lock(tmp_path: Path) -> None:
    output = run(tmp_path, "-k empty")
    assert "4 passed, 2 deselected in" in output, output
    servers = (tmp_path / "servers").read_text().split()
    assert len(set(servers[:3])) == 1
    until(lambda: all(map(has_ended, servers)))


def test_a_crash_leaves_no_server(tmp_path: Path) -> None:
    run(tmp_path, "-k test_crash")
    until(lambda: has_ended((tmp_path / "servers").read_text()))


@pytest.mark.parametrize(("binary", "advice"), [("missing", "install the wheel"), ("false", "not started")])
def test_only_tests_with_the_fixture_need_a_server(tmp_path: Path, binary: str, advice: str) -> None:
    output = run(tmp_path, "test_user.py::test_empty[0] test_user.py::test_unrelated", binary)
    assert "1 passed, 1 error" in output and advice in output, output
