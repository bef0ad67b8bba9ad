"""A worker stops if all of its handlers hang, but not if they are only slow or only some of them hang."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from atomix_client import Client, QueueSettings
from tests.support.servers import SHORT, WAIT, Dev, until


def test_only_a_worker_whose_handlers_all_hang_ends(
    dev: Dev, path: str, stack: ExitStack, caplog: pytest.LogCaptureFixture
) -> None:
    atomix = stack.enter_context(Client(dev.url, session_timeout=SHORT))
    pool = stack.enter_context(ThreadPoolExecutor(8))
    answer = threading.Event()
    stack.callback(answer.set)
    runs = {}
    for name, concurrency, settings in [
        ("slow", 1, QueueSettings()),
        ("result-counts", 1, QueueSettings(patience=0.1)),
        ("one-is-free", 2, QueueSettings(time_limit=0.1, attempts=1)),
        ("alone", 1, QueueSettings(time_limit=0.1)),
        ("passed-on", 2, QueueSettings(patience=0.1, backoff=(0.01, 0.01))),
        ("all", 3, QueueSettings(time_limit=0.3, backoff=(0.01, 0.01))),
    ]:
        jobs = atomix.task_queue(f"{path}/{name}", int)
        jobs.configure(settings)
        jobs.submit(1)
        worker = jobs.worker(lambda _: answer.wait(), concurrency=concurrency)
        stack.callback(worker.stop)
        runs[name] = pool.submit(worker.run)
    for name in ("alone", "passed-on", "all"):
        with pytest.raises(RuntimeError, match="They appear to hang"):
            runs.pop(name).result(WAIT)
    until(lambda: "result-counts can't take new tasks" in caplog.text)
    assert not [name for name, run in runs.items() if run.done()]
