"""Tests the pytest fixtures by running them in a separate project, as a user would."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from atomix_client import Client
from tests.support.pytest_project import run_pytest
from tests.support.servers import Dev, until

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
    assert os.environ["ATOMIX_URL"].rpartition(":")[2].isdigit(), "no test needs the proxy"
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

def test_late_faults(request):
    request.getfixturevalue("atomix_faults")

def test_unrelated():
    assert "atomix_client" not in sys.modules and os.environ["ATOMIX_TOKEN"] == "production"
"""


SHELL_TESTS = """
import asyncio, os, pytest, threading
from atomix_client import AsyncClient, Client

del os.environ["ATOMIX_TOKEN"]
early, early_async, explicit = Client(), AsyncClient(), Client(os.environ["ATOMIX_URL"])

def write(client):
    return client.number(os.environ["SHARED_PATH"]).add()

@pytest.fixture
def before():
    write(Client())

@pytest.fixture
def after():
    yield
    write(Client())

def test_bad_import(atomix):
    write(early)

def test_bad_asyncio(async_atomix):
    asyncio.run(write(early_async))

def test_bad_setup(before, atomix): pass

def test_bad_teardown(after, atomix): pass

def test_bad_request(request):
    request.getfixturevalue("atomix_url")
    early.lock("/lock").acquire()

def test_bad_thread(atomix_url):
    def swallow():
        try:
            write(early)
        except BaseException:
            pass
    thread = threading.Thread(target=swallow)
    thread.start()
    thread.join()

def test_good_clients(atomix):
    assert write(explicit) == write(Client()) == 1
    asyncio.run(early_async.close())

@pytest.fixture(scope="module")
def shared():
    yield
    write(early)

def test_good_without_the_fixture(shared):
    assert write(early) == 2

def test_good_while_a_shared_fixture_is_torn_down(atomix): pass
"""


FAULT_TESTS = """
import asyncio, functools, os, pytest, subprocess, sys
from atomix_client import Client, Lost, Unknown

own_client = functools.cache(lambda: Client(timeout=540, session_timeout=3600))

@pytest.fixture
def application(atomix_url):
    yield own_client()
    own_client().number("/stops").add()

def test_before(application):
    assert application.number("/n").add() == 1
    with open("proxies", "a") as file:
        print(os.environ["ATOMIX_URL"].split("/")[2], file=file)

def test_bad_leaves_its_faults(atomix_faults, application):
    atomix_faults.lose_responses(100)
    with pytest.raises(Unknown):
        application.number("/n").add()
    own_client.outage = atomix_faults.outage()
    own_client.outage.__enter__()
    application.number("/n").add()

def test_after(application):
    assert application.number("/n").add() == 1

def test_asyncio(async_atomix, atomix_faults):
    async def main():
        with pytest.raises(Lost):
            async with async_atomix.lock("/lock"):
                atomix_faults.expire_sessions()
                await asyncio.Future()
        assert await atomix_faults.async_other.lock("/lock").try_acquire()
    asyncio.run(main())

CHILD = '''
import sys, atomix_client
client = atomix_client.Client(timeout=540, session_timeout=3600)
for line in sys.stdin:
    try:
        print(eval(line), flush=True)
    except atomix_client.AtomixError as error:
        print(type(error).__name__, flush=True)
'''

def test_subprocess(atomix_faults):
    variables = {name: os.environ[name] for name in ("ATOMIX_URL", "PYTHONPATH", "PYTHONPYCACHEPREFIX")}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", CHILD], env=variables, **pipes) as child:
        def ask(code):
            print(code, file=child.stdin, flush=True)
            return child.stdout.readline().strip()
        with atomix_faults.outage():
            assert ask("client.lock('/lock').try_acquire()") == "Unavailable"
        ask("(guard := client.lock('/lock').acquire()), (news := client.topic('/news').subscribe())")
        atomix_faults.expire_sessions()
        assert ask("guard.check()") == "Lost" and atomix_faults.other.lock("/lock").try_acquire()
        assert ask("client.number('/n').add()") == "Lost" and ask("guard.release()") == "None"
        atomix_faults.break_streams()
        assert ask("news.next(0)") == "Lagged"
        atomix_faults.lose_responses()
        assert ask("client.number('/n').add()") == "Unknown"
"""


def has_ended(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(address.rpartition(":")[2]))) != 0


def test_each_test_begins_empty_also_after_a_leaked_lock(tmp_path: Path) -> None:
    output = run_pytest(tmp_path, TESTS, "-k empty")
    assert "4 passed, 3 deselected in" in output, output
    servers = (tmp_path / "servers").read_text().split()
    assert len(set(servers[:3])) == 1
    until(lambda: all(map(has_ended, servers)))


def test_no_test_reaches_the_cluster_of_the_shell_by_accident(
    tmp_path: Path, dev: Dev, atomix: Client, path: str
) -> None:
    output = run_pytest(tmp_path, SHELL_TESTS, "--tb=short", ATOMIX_URL=dev.url, SHARED_PATH=path)
    assert "4 failed, 4 passed, 2 errors in" in output and "test_good" not in output, output
    assert output.count("Create the client on first use") >= 6, output
    assert atomix.number(path).get() == 3


def test_a_crash_leaves_no_server(tmp_path: Path) -> None:
    run_pytest(tmp_path, TESTS, "-k test_crash")
    until(lambda: has_ended((tmp_path / "servers").read_text()))


@pytest.mark.parametrize(
    ("binary", "advice"), [("missing", "install the wheel"), ("false", "failed to start")]
)
def test_only_tests_with_the_fixture_need_a_server(tmp_path: Path, binary: str, advice: str) -> None:
    output = run_pytest(tmp_path, TESTS, "test_user.py::test_unrelated test_user.py::test_empty[0]", binary)
    assert "1 passed, 1 error" in output and advice in output, output


@pytest.mark.parametrize("arguments", ["", "-p xdist.plugin -n2"])
def test_faults_reach_all_clients_and_end_with_their_test(tmp_path: Path, arguments: str) -> None:
    output = run_pytest(tmp_path, FAULT_TESTS, f"--tb=line {arguments}", COLUMNS="200")
    assert "1 failed, 4 passed in" in output, output
    assert "test_bad_leaves_its_faults - atomix_client._errors.Unavailable" in output, output
    until(lambda: has_ended((tmp_path / "proxies").read_text()))


def test_faults_that_are_requested_too_late_say_so(tmp_path: Path) -> None:
    output = run_pytest(tmp_path, TESTS, "-k late_faults")
    assert "1 failed" in output and "must be a parameter" in output, output


def test_the_plugin_loads_without_the_stash_of_pytest_7() -> None:
    """Pytest loads the plugin in every project, so an error would stop unrelated tests too."""
    script = "import pytest; del pytest.StashKey, pytest.Stash; import pytest_atomix"
    assert subprocess.run([sys.executable, "-c", script]).returncode == 0
