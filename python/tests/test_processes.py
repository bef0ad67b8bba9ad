"""Tests forks, signals and GIL contention, each in a separate Python process."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack

import pytest

from atomix_client import Client
from tests.support.relay import Relay
from tests.support.servers import ROOT, SHORT, WAIT, Dev, cli, read_line, running, until
from tools.generate import synchronous

Start = Callable[[str], subprocess.Popen[str]]

PROGRAM = """
import asyncio, ctypes, multiprocessing, os, signal, sys, threading, time
from atomix_client import *
signal.signal(signal.SIGINT, signal.default_int_handler)
URL, PATH = sys.argv[1:]
connect, sleep = {face}
atomix = connect(URL, session_timeout=3600)
async def main():
{body}
"""


@pytest.fixture(params=["sync", "asyncio"])
def start(request: pytest.FixtureRequest, stack: ExitStack, relay: Relay, path: str) -> Start:
    def start(body: str) -> subprocess.Popen[str]:
        if request.param == "sync":
            code = synchronous(PROGRAM.format(face="Client, time.sleep", body=body)) + "main()"
        else:
            code = PROGRAM.format(face="AsyncClient, asyncio.sleep", body=body) + "asyncio.run(main())"
        environment = {**os.environ, "PYTHONPATH": str(ROOT / "python/src")}
        line = [sys.executable, "-uc", code, relay.url.replace("127.0.0.1", "localhost"), path]
        return stack.enter_context(running(*line, env=environment, stdout=subprocess.PIPE))

    return start


def test_a_forked_child_works_and_leaves_the_lock_to_its_parent(
    start: Start, atomix: Client, path: str
) -> None:
    parent = start("""
        def child():
            assert not guard.is_valid and view.is_stale
            result = atomix.lock(PATH).try_acquire()
            assert (asyncio.run(result) if connect is AsyncClient else result) is None
        # From Python 3.14 on, asyncio.run never returns in a forked child. So that ends after its blocks.
        import contextlib
        last, pid = contextlib.ExitStack(), os.getpid()
        if connect is AsyncClient and sys.version_info >= (3, 14):
            last.callback(lambda: os.getpid() == pid or os._exit(0))
        with last:
            async with atomix.lock(PATH) as guard, atomix.map(PATH + "/m").view() as view:
                process = multiprocessing.get_context("fork").Process(target=child)
                process.start()
                process.join()
                if os.fork() == 0:
                    sys.exit()
                os.wait()
                print(process.exitcode, guard.is_valid)
                while not view:
                    time.sleep(0.05)
                print(view["a"])
                time.sleep(600)
    """)
    assert read_line(parent) == "0 True"
    assert atomix.lock(path).try_acquire() is None
    atomix.map(f"{path}/m").put("a", 1)
    assert read_line(parent) == "1"


def test_ctrl_c_ends_a_waiter_and_a_holder_without_servers(
    start: Start, atomix: Client, relay: Relay, path: str
) -> None:
    body = """
        async with atomix.lock(PATH):
            print("holds")
            while True:
                await sleep(0.1)
    """
    holder = start(body)
    assert read_line(holder) == "holds"
    waiter = start(body)
    until(atomix.lock(path).waiters)
    waiter.send_signal(signal.SIGINT)
    assert waiter.wait(WAIT) == -signal.SIGINT
    until(lambda: not atomix.lock(path).waiters())
    relay.cut()
    holder.send_signal(signal.SIGINT)
    assert holder.wait(WAIT) == -signal.SIGINT


@pytest.mark.parametrize("start", ["sync"], indirect=True)
@pytest.mark.parametrize("kind", ["KeyboardInterrupt", "TimeoutError"])
def test_an_exception_at_any_point_of_a_call_reaches_its_caller_and_breaks_nothing(
    start: Start, kind: str
) -> None:
    """A profiler stands in for a signal handler, which runs as a function starts or a C function returns."""
    program = start(f"""
        import inspect, itertools
        RESUMABLE = inspect.CO_COROUTINE | inspect.CO_GENERATOR
        table, lock = atomix.map(PATH + "/map", str), atomix.lock(PATH)
        table.put("a", "a"), table.put("b", "b"), lock.acquire().release()

        def interrupt(call, step):
            points = set()
            def profile(frame, event, _):
                is_start = event == "call" and not frame.f_code.co_flags & RESUMABLE
                if (is_start or event == "c_return") and "/_core/" in frame.f_code.co_filename:
                    points.add((frame.f_code, frame.f_lasti))
                    if len(points) > step:
                        raise {kind}
            try:
                sys.setprofile(profile)
                call()
            except {kind}:
                return True
            finally:
                sys.setprofile(None)
            assert len(points) <= step, "the exception was swallowed"

        for step in itertools.count():
            guards = []
            is_cut_short = [
                interrupt(lambda: table.put("a", "a"), step),
                interrupt(lambda: guards.append(lock.acquire(timeout={WAIT})), step),
            ]
            assert table.get("b") == "b"
            guard = guards[0] if guards else lock.acquire(timeout={WAIT})
            is_cut_short.append(interrupt(guard.release, step))
            guard.release()
            if not any(is_cut_short):
                break
        lock.acquire(timeout={WAIT})
        print(step > 100)
    """)
    assert read_line(program) == "True"


def test_the_end_of_a_program_releases(start: Start, atomix: Client, path: str) -> None:
    assert start("    await atomix.lock(PATH).acquire()").wait(WAIT) == 0
    atomix.lock(path).acquire(timeout=WAIT)


def test_sigterm_lets_handlers_finish_and_takes_no_more(start: Start, atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    jobs.submit(1)
    jobs.submit(2)
    worker = start("""
        async def handle(attempt):
            print("runs")
            while not attempt.is_stopping:
                await sleep(0.05)
            await sleep(0.5)
        await atomix.task_queue(PATH).work(handle)
        assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    """)
    assert read_line(worker) == "runs"
    worker.terminate()
    assert worker.wait(WAIT) == 0
    assert [(task.data, task.attempts) for task in jobs.list("waiting")] == [(2, 0)]
    assert jobs.counts().in_hand == 0


def test_ctrl_c_returns_a_task_without_using_an_attempt(start: Start, atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    jobs.submit(1)
    worker = start("""
        async def handle(attempt):
            print("runs")
            await sleep(600)
        await atomix.task_queue(PATH).work(handle, concurrency=2)
    """)
    assert read_line(worker) == "runs"
    worker.send_signal(signal.SIGINT)
    assert worker.wait(WAIT) == -signal.SIGINT
    again = jobs.take(WAIT)
    assert again and again.number == 1


def test_calls_that_keep_the_gil_lose_a_lock_only_if_one_is_too_long(start: Start) -> None:
    program = start(f"""
        guard = await connect(URL, session_timeout={SHORT}).lock(PATH).acquire()
        for _ in range(3):
            ctypes.PyDLL(None).usleep({SHORT * 1_000_000 // 3})
            guard.check()
        print("kept")
        ctypes.PyDLL(None).sleep({SHORT})
        try:
            guard.check()
        except Lost as error:
            print(error)
    """)
    assert read_line(program) == "kept"
    assert "GIL" in read_line(program)


def test_operators_see_the_requests_of_a_busy_holder_in_its_own_session(
    start: Start, dev: Dev, path: str
) -> None:
    job = start("""
        async with atomix.lock(PATH):
            while True:
                await atomix.number(PATH + "/n").add()
    """)

    def is_busy_holder() -> bool:
        sessions = json.loads(cli(f"session list --json --sort rate --cluster {dev.address}"))
        own = [it for it in sessions if (it["client"]["reported"] or {}).get("pid") == job.pid]
        if not own or own[0]["commands"] < 20:
            return False
        return path in cli(f"session show {own[0]['session']} --cluster {dev.address}")

    until(is_busy_holder)
