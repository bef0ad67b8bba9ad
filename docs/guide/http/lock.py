import json
import time
from collections.abc import Iterator
from typing import Any
from urllib.request import HTTPError, Request, urlopen


def call(method: str, url: str, session: str = "") -> tuple[float, Any]:
    request = Request(url, headers={"Atomix-Session": session}, method=method)
    while True:  # Retries while the lock is held, or while a server is away.
        sent = time.clock_gettime(time.CLOCK_BOOTTIME)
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
        sent, grant = first = call("PUT", lock, session)
        while grant["token"] == first[1]["token"]:
            yield grant["fence"], sent + grant["valid_for_ms"] / 1000
            sent, grant = call("PUT", lock, session)
    finally:
        call("DELETE", f"{url}/v1/sessions/current", session)
