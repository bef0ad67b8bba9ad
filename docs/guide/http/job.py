"""Counts under a lock. Usage: ATOMIX_URL=URL[,URL...] python3 job.py JOBS [TTL_MS]"""

import json
import os
import socket
import sys
import time
import uuid
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

# Errors after which a request may have had an effect, and can be repeated.
TRANSIENT = (OSError, HTTPException)


def now() -> float:
    """Reads a clock that goes on while the machine sleeps."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class Refused(Exception):
    """The request is not done."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(f"{code}: {detail}")
        self.code = code


def send(url: str, method: str, body: Any, headers: dict[str, str]) -> Any:
    if token := os.environ.get("ATOMIX_TOKEN"):
        headers = {**headers, "Authorization": f"Bearer {token}"}
    data = None if body is None else json.dumps(body).encode()
    try:
        with urlopen(Request(url, data, headers, method=method), timeout=3) as response:
            return json.loads(response.read() or "null")
    except HTTPError as error:
        is_problem = error.headers.get_content_type() == "application/problem+json"
        if error.code in (408, 429, 503) or not is_problem:
            raise
        problem = json.load(error)
        if problem["effect"] != "not-done":
            raise
        raise Refused(problem["code"], problem["detail"]) from None


class Cluster:
    def __init__(self, servers: list[str]) -> None:
        self.servers = servers

    def call(self, method: str, path: str, body: Any = None, fence: str = "") -> Any:
        """Tries the servers in turn. With its key, a fenced write takes effect once."""
        write = {"Atomix-Fence": fence, "Idempotency-Key": str(uuid.uuid4())}
        give_up = now() + 60
        while True:
            try:
                return send(
                    self.servers[0] + path, method, body, write if fence else {}
                )
            except TRANSIENT:
                if now() > give_up:
                    raise
                self.servers.append(self.servers.pop(0))
                time.sleep(0.1)

    def open_session(self, ttl_ms: int) -> Any:
        """Names this process, so that an operator can find it if it hangs."""
        settings = {"ttl_ms": ttl_ms}
        program = os.path.basename(sys.argv[0])
        process = {"program": program, "host": socket.gethostname(), "pid": os.getpid()}
        try:
            return self.call("POST", "/v1/sessions", {**settings, **process})
        except Refused as refusal:
            if refusal.code != "malformed":
                raise
        # A server of an earlier release does not know these fields.
        return self.call("POST", "/v1/sessions", settings)


class Lock:
    """A lock in a session of its own. A session stays at the server that opened it."""

    def __init__(self, cluster: Cluster, path: str, ttl_ms: int) -> None:
        self.url = f"/v1/locks/holder/{path}?wait_ms=1000"
        while True:
            opened = cluster.open_session(ttl_ms)
            self.server = cluster.servers[0]
            self.headers = {"Atomix-Session": opened["session"]}
            try:
                self.wait()
                return
            except TRANSIENT:
                self.close()
            except Refused as refusal:
                if refusal.code not in ("session-ended", "session-elsewhere", "lost"):
                    raise

    def wait(self) -> None:
        while True:
            sent = now()
            try:
                self.accept(
                    sent, send(self.server + self.url, "PUT", None, self.headers)
                )
                return
            except Refused as refusal:
                if refusal.code != "held":
                    raise

    def accept(self, sent: float, grant: Any) -> None:
        """The validity counts from the request, because the answer may be late."""
        self.token: int = grant["token"]
        self.fence: str = grant["fence"]
        self.valid_until: float = sent + grant["valid_for_ms"] / 1000
        self.renew_at: float = sent + grant["valid_for_ms"] / 3000
        print("holds", self.token, now(), self.valid_until, self.server, flush=True)

    def is_held(self) -> bool:
        """Renews the session when that is due. Call it before each step."""
        sent = now()
        if sent >= self.renew_at:
            url = self.server + "/v1/sessions/current"
            try:
                grants = send(url, "PUT", None, self.headers)["grants"]
                # A late copy of a PUT changes the grant's number, but not its token.
                own = [grant for grant in grants if grant["token"] == self.token]
                if not own:
                    return False
                self.accept(sent, own[0])
            except (*TRANSIENT, Refused):
                pass  # The last validity still counts.
        return now() < self.valid_until

    def close(self) -> None:
        """Releases the lock under any number. A late copy can't hit a later session."""
        try:
            send(self.server + "/v1/sessions/current", "DELETE", None, self.headers)
        except (*TRANSIENT, Refused):
            pass  # The session expires.


def step(cluster: Cluster, lock: Lock) -> None:
    """Only the lock keeps another client from writing between this read and write."""
    entry = "/v1/maps/entry/tally/totals?key=steps"
    try:
        total = cluster.call("GET", entry) + 1
    except Refused as refusal:
        if refusal.code != "not-found":
            raise
        total = 1
    cluster.call("PUT", entry, total, lock.fence)
    print("wrote", total, flush=True)
    added = cluster.call("POST", "/v1/numbers/add/tally/sum", 1, lock.fence)
    print("added", added, flush=True)


def main(jobs: int, ttl_ms: int = 10_000) -> None:
    cluster = Cluster(os.environ["ATOMIX_URL"].split(","))
    for _ in range(jobs):
        lock = Lock(cluster, "tally/lock", ttl_ms)
        try:
            for _ in range(20):
                if not lock.is_held():
                    break
                step(cluster, lock)
        except Refused as refusal:
            # After a pause of this process, the cluster refuses the old fence.
            if refusal.code != "fenced":
                raise
        finally:
            print("stops", lock.token, now(), flush=True)
            lock.close()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
