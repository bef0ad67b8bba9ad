"""Callers behind a load balancer. Each prints what it relies on. Usage: caller.py lock|lead|work URL"""

import json
import os
import random
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

URL = sys.argv[2]


def now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def say(*words: object) -> None:
    os.write(1, " ".join(map(str, words)).encode() + b"\n")


def call(method: str, url: str, session: str = "", key: str = "") -> tuple[float, Any]:
    headers = {"Atomix-Session": session, "Idempotency-Key": key or str(uuid.uuid4())}
    request = Request(url, headers=headers, method=method)
    while True:  # Retries while the lock is held, or while a server is away.
        sent = now()
        try:
            return sent, json.loads(urlopen(request, timeout=3).read() or "null")
        except OSError as error:
            if isinstance(error, HTTPError) and error.code < 500 and b'"held"' not in error.read():
                raise
            time.sleep(0.1)


def holding(url: str, path: str) -> Iterator[tuple[str, float]]:
    """Takes a lock. Before each step of work, renews it and yields its fence and deadline."""
    session = call("POST", f"{url}/v1/sessions")[1]["session"]
    lock = f"{url}/v1/locks/holder/{path}?wait_ms=2000"
    try:
        sent, grant = first = call("PUT", lock, session, "job")
        while grant["token"] == first[1]["token"]:
            yield grant["fence"], sent + grant["valid_for_ms"] / 1000
            sent, grant = call("PUT", lock, session, "job")
    finally:
        call("DELETE", f"{url}/v1/sessions/current", session)


def lock() -> None:
    while True:
        try:
            for step, (fence, deadline) in enumerate(holding(URL, "lock")):
                token = fence.split(".")[1]
                say("holds", token, now(), deadline)
                time.sleep(0.05)
                if step == 10:
                    say("stops", token, now())
                    break
        except HTTPError as error:
            # The session has expired while this process was frozen.
            if error.code != 410:
                raise


def lead() -> None:
    session = call("POST", f"{URL}/v1/sessions")[1]["session"]
    call("PUT", f"{URL}/v1/elections/leader/primary", session)
    while True:
        sent, renewal = call("PUT", f"{URL}/v1/sessions/current", session)
        [grant] = renewal["grants"]
        say("leads", grant["token"], now(), sent + grant["valid_for_ms"] / 1000)
        time.sleep(1)


def take(session: str) -> Any:
    headers = {"Atomix-Session": session, "Idempotency-Key": str(uuid.uuid4())}
    request = Request(f"{URL}/v1/tasks/take/tasks?wait_ms=2000", headers=headers, method="POST")
    while True:
        try:
            return json.loads(urlopen(request, timeout=5).read() or "null")
        except HTTPError as error:
            # The answer that was lost has said that no task was due.
            if error.code == 409:
                return None
            if error.code < 500:
                raise
        except OSError:
            pass
        time.sleep(0.1)


def work() -> None:
    session = call("POST", f"{URL}/v1/sessions")[1]["session"]

    def run() -> None:
        while True:
            if task := take(session):
                say("runs", task["data"], task["attempt"])
                # Some tasks take longer than the time to live.
                time.sleep(12 if random.random() < 0.01 else random.random())
                call("POST", f"{URL}/v1/tasks/done/tasks?grant={task['grant']}", session)

    def fail(failure: threading.ExceptHookArgs) -> None:
        threading.__excepthook__(failure)
        os._exit(1)

    threading.excepthook = fail
    for _ in range(6):
        threading.Thread(target=run, daemon=True).start()
    while True:
        call("PUT", f"{URL}/v1/sessions/current", session)
        time.sleep(2)


{"lock": lock, "lead": lead, "work": work}[sys.argv[1]]()
