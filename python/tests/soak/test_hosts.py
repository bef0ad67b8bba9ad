"""Tests the package with gunicorn, uWSGI, gevent, FastAPI and freezegun."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from textwrap import dedent

import pytest

from atomix_client import Client
from tests.support.pytest_project import run_pytest
from tests.support.servers import (
    ROOT,
    SHORT,
    WAIT,
    Cluster,
    Dev,
    cli,
    read_line,
    reserve_address,
    running,
    until,
)

PRELUDE = f"""
import asyncio, ctypes, os, time, pytest
from atomix_client import *
PATH, SHORT = os.environ["TEST_PATH"], {SHORT}
"""
SITE = """
import django, django.conf, django.db
django.conf.settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
)
django.setup()
atomix = Client()
visits, lock = atomix.value(PATH, int), atomix.lock(PATH + "/lock")
visits.get()

def application(request, respond):
    count = 0
    if request["PATH_INFO"] == "/visit":
        with lock:
            count = (visits.get() or 0) + 1
            time.sleep(0.01)
            visits.set(count)
        django.db.connections.create_connection("default").cursor().execute("select 1")
    respond("200 OK", [])
    return [b"%d" % count]
"""
GUNICORN = "gunicorn --workers 2 --bind {address} website"
UWSGI = "uwsgi --master --processes 2 --enable-threads --http-socket {address} -H {home} --module website"
PATCH = "import gevent.monkey; gevent.monkey.patch_all()\n"


@pytest.fixture(autouse=True)
def environment(dev: Dev, path: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ATOMIX_URL", dev.url.replace("127.0.0.1", "localhost"))
    monkeypatch.setenv("TEST_PATH", path)
    # gunicorn puts a control socket there.
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))


def run(body: str, prelude: str = PRELUDE) -> None:
    line = [sys.executable, "-c", prelude + dedent(body)]
    result = subprocess.run(line, capture_output=True, text=True, timeout=WAIT)
    assert result.returncode == 0 and "Traceback" not in result.stderr, result.stderr


@pytest.mark.parametrize(
    "host",
    [
        f"{GUNICORN} --threads 4 --preload",
        f"{GUNICORN} -k gevent",
        f"{GUNICORN} -k gevent --preload",
        UWSGI,
        f"{UWSGI} --threads 4",
        f"{UWSGI} --lazy-apps",
    ],
)
def test_a_web_server_locks_and_queries(host: str, stack: ExitStack, tmp_path: Path) -> None:
    (tmp_path / "website.py").write_text(PRELUDE + SITE)
    address = reserve_address(stack)
    line = [word.format(address=address, home=sys.prefix) for word in host.split()]
    server = stack.enter_context(running(*line, cwd=tmp_path, start_new_session=True))
    stack.callback(os.killpg, server.pid, signal.SIGKILL)

    def get(page: str) -> bytes:
        with suppress(ConnectionRefusedError), closing(HTTPConnection(address, timeout=WAIT)) as browser:
            browser.request("GET", page)
            return browser.getresponse().read()
        return b""

    until(lambda: get("/"))
    with ThreadPoolExecutor(8) as users:
        assert sorted(map(int, users.map(get, ["/visit"] * 40))) == list(range(1, 41))


@pytest.mark.parametrize(
    "prelude",
    [PATCH + PRELUDE, PRELUDE + PATCH, PRELUDE + "Client().number(PATH).get()\n" + PATCH],
    ids=["before_import", "after_import", "after_a_call"],
)
def test_gevent_may_patch_at_any_time(prelude: str) -> None:
    body = """
        atomix = Client(session_timeout=SHORT)
        calls = [gevent.spawn(atomix.number(PATH).add) for _ in range(200)]
        assert sorted(call.get() for call in calls) == list(range(1, 201))
        assert asyncio._get_running_loop() is None
        bystander = gevent.spawn(int)
        assert atomix.number(PATH).get() == 200 and bystander.ready()

        lock = atomix.lock(PATH + "/lock")
        with lock:
            with gevent.Timeout(0.2, False), lock:
                pytest.fail("a second holder")
            waiter = gevent.spawn(lock.acquire)
            gevent.monkey.get_original("time", "sleep")(SHORT)
        waiter.get().release()

        jobs = atomix.task_queue(PATH + "/jobs", int)
        gevent.spawn_later(0.1, jobs.submit, 1)
        worker = jobs.worker(lambda _: worker.stop(), concurrency=3)
        worker.run()
        assert gevent.get_hub().threadpool.apply(atomix.number(PATH).get) == 200

        files = len(os.listdir("/proc/self/fd"))
        for _ in range(30):
            with Client() as other, other.number(PATH).watch() as numbers:
                assert numbers.next() == 200
        assert len(os.listdir("/proc/self/fd")) < files + 10
    """
    run(body, prelude)


def test_gevent_with_tls_and_a_busy_log(stack: ExitStack, tmp_path: Path) -> None:
    cluster = Cluster(stack, tmp_path, 1)
    for line in ("init test", f"server {cluster.members[0]} --out server", "client shop"):
        cli(f"cert {line}", tmp_path)
    cluster.start(0, "--tls-ca ca.pem --tls-cert server.pem --tls-key server.key")
    body = f"""
        import logging

        class Slow(logging.Handler):
            def emit(self, record):
                time.sleep(0.001)

        logging.basicConfig(level="DEBUG", handlers=[Slow()])
        os.chdir({str(tmp_path)!r})

        def visit():
            urls = {[reserve_address(stack), *cluster.http]}
            with Client(urls, ca="ca.pem", cert="shop.pem", key="shop.key") as atomix:
                for _ in range(20):
                    logging.info("a visit")
                return atomix.number(PATH).add()

        assert sorted(call.get() for call in [gevent.spawn(visit) for _ in range(30)]) == list(range(1, 31))
    """
    run(body, PATCH + PRELUDE)


def test_each_request_of_fastapi_has_its_permit_and_returns_it() -> None:
    run("""
        from concurrent.futures import ThreadPoolExecutor
        from fastapi import Depends, FastAPI
        from fastapi.testclient import TestClient

        semaphore, app = Client().semaphore(PATH, 3), FastAPI()

        def permit():
            with semaphore as grant:
                yield grant

        @app.get("/{number}")
        def report(number: int, grant=Depends(permit)):
            time.sleep(number % 5 / 50)
            return grant.is_valid

        with TestClient(app) as browser, ThreadPoolExecutor(8) as users:
            assert all(users.map(lambda number: browser.get(f"/{number}").json() is True, range(100)))
        assert not semaphore.holders()
    """)


def test_freezegun_stops_no_renewal_and_no_timeout(stack: ExitStack) -> None:
    run(f"""
        from freezegun import freeze_time

        async def main():
            with pytest.raises(Unavailable, match="in time"):
                await AsyncClient(absent, timeout=1).number(PATH).get()
            value = AsyncClient().value(PATH + "/value", int)
            await asyncio.gather(*(value.update(lambda old: (old or 0) + 1) for _ in range(5)))

        absent = "{reserve_address(stack)}"
        with freeze_time("2020-02-29") as date, Client(session_timeout=SHORT).lock(PATH):
            with pytest.raises(Unavailable, match="in time"):
                Client(absent, timeout=SHORT).number(PATH).get()
            date.move_to("2040-01-01")
            asyncio.run(main())
    """)


FAULT_TEST = """
import pytest
from atomix_client import Lagged, Unavailable, Unknown

def test_faults(atomix, atomix_faults):
    guard, news = atomix.lock("/lock").acquire(), atomix.topic("/news").subscribe()
    atomix_faults.expire_sessions()
    assert not guard.is_valid and atomix_faults.other.lock("/lock").try_acquire()
    guard.release()
    with atomix_faults.outage(), pytest.raises(Unavailable):
        atomix.lock("/free").try_acquire()
    atomix_faults.break_streams()
    with pytest.raises(Lagged):
        news.next(0)
    atomix_faults.lose_responses()
    with pytest.raises(Unknown):
        atomix.number("/n").add()
"""


@pytest.mark.parametrize("prelude", [PATCH, "import freezegun; freezegun.freeze_time('2020-02-29').start()"])
def test_the_fault_fixture_works_in_a_patched_process(prelude: str, tmp_path: Path) -> None:
    # gevent warns that pytest has already imported `ssl`.
    output = run_pytest(tmp_path, prelude + FAULT_TEST, "-Wdefault")
    assert "1 passed" in output and "failed" not in output and "error" not in output, output


@pytest.mark.parametrize("seconds", [0.05, 0.3, 1, 2.5, 5])
def test_calls_may_keep_the_gil_for_half_of_the_session_timeout(seconds: float) -> None:
    run(f"""
        with Client(session_timeout=10).lock(PATH) as guard:
            for _ in range({int(20 / seconds)}):
                ctypes.PyDLL(None).usleep({int(seconds * 1e6)})
                guard.check()
    """)


def test_the_leader_of_the_guide_hands_over_at_sigterm(atomix: Client, stack: ExitStack) -> None:
    page = (ROOT / "docs/guide/python.md").read_text()
    code = page.split("<!-- program: leader -->\n```python")[1].split("```")[0]
    leader = stack.enter_context(running(sys.executable, "-uc", code, stdout=subprocess.PIPE))
    assert read_line(leader)
    leader.terminate()
    assert leader.wait(WAIT) == 0
    assert atomix.election("/primary").leader() is None
