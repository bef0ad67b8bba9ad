"""Failover behind DNS names, load balancers and proxies, and across certificate rotations."""

import shutil
import socket
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from atomix_client import Client, NotDone, Unavailable, Unknown
from atomix_client._core import rejection
from atomix_client._core.transport import Transport
from tests.support.relay import Relay
from tests.support.servers import WAIT, Cluster, Dev, cli, reserve_address, until
from tests.test_wire import WHOLE, serve

NO_LEADER = b'HTTP/1.1 503 Unavailable\r\n\r\n{"code": "unavailable", "effect": "not-done"}'


def proxy_response(status: int) -> bytes:
    return b"HTTP/1.1 %d Proxy\r\nConnection: close\r\nContent-Length: 8\r\n\r\nno route" % status


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


def resolve_with(monkeypatch: pytest.MonkeyPatch, ports: Callable[[], list[int]]) -> None:
    """Replaces DNS. Each loopback port stands for one address of a host name."""

    def look_up(*_: object, **__: object) -> list[Any]:
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port)) for port in ports()]

    monkeypatch.setattr("atomix_client._core.loop._getaddrinfo", look_up)


def frozen_port(stack: ExitStack) -> int:
    return int(stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1])


@pytest.mark.parametrize("first", ["frozen", "down", "leaderless", "unrouted"])
def test_calls_and_watches_get_past_the_first_address_of_a_name(
    first: str, dev: Dev, stack: ExitStack, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad = {
        "frozen": lambda: frozen_port(stack),
        "down": lambda: port_of(reserve_address(stack)),
        "leaderless": lambda: serve(stack, [NO_LEADER])[0],
        "unrouted": lambda: serve(stack, [proxy_response(404)])[0],
    }[first]()
    resolve_with(monkeypatch, lambda: [bad, port_of(dev.http)])
    url = f"localhost:{port_of(dev.http)}"
    with Client(url) as writer, Client(url) as watcher, ThreadPoolExecutor() as pool:
        added = pool.submit(writer.number(path).add)
        with watcher.map(f"{path}/map").view() as view:
            assert view == {}
        assert added.result(WAIT) == 1


def test_a_slow_lookup_serves_later_attempts_and_a_stuck_one_delays_no_connection(
    stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    # These servers close each connection, so every call needs a new one.
    old, new = (serve(stack, [WHOLE.replace(b"17", value)])[0] for value in (b"17", b"18"))
    second_lookup, test_end = threading.Event(), threading.Event()
    stack.callback(test_end.set)
    lookups = []

    def slow() -> list[int]:
        # The first lookup outlasts its attempt, and no other finishes.
        lookups.append(1)
        if len(lookups) == 1:
            second_lookup.wait(WAIT)
        else:
            second_lookup.set()
            test_end.wait(WAIT)
        return [old]

    def failing(code: int) -> list[int]:
        raise socket.gaierror(code, "lookup failed")

    monkeypatch.setattr("atomix_client._core.endpoint.LOOKUP_REPEAT", 0)
    resolve_with(monkeypatch, slow)
    with Client("localhost") as atomix:
        table = atomix.map("/m")
        assert [table.get("a"), table.get("a")] == [17, 17]
        resolve_with(monkeypatch, lambda: failing(socket.EAI_AGAIN))
        assert table.get("a") == 17
        resolve_with(monkeypatch, lambda: [new])
        until(lambda: table.get("a") == 18)


def test_a_retry_skips_the_idle_connections_to_a_silent_server(relay: Relay, path: str) -> None:
    with Client(relay.url, timeout=WAIT) as atomix, ThreadPoolExecutor(10) as pool:
        number = atomix.number(path)
        relay.delay = 0.1
        # Trying this many connections one after another would take longer than the timeout.
        until(lambda: list(pool.map(lambda _: number.get(), range(10))) and len(idle(atomix)) >= 8)
        relay.delay = 0
        relay.freeze_open_connections()
        assert number.add() == 1


def idle(atomix: Client) -> list[object]:
    return list(atomix._link.local.transport._pool.idle)


@pytest.mark.parametrize("status", [404, 302])
def test_running_work_survives_a_proxy_without_a_route(status: int, relay: Relay, path: str) -> None:
    with Client(relay.url) as atomix, atomix.map(path, int).view() as view, ThreadPoolExecutor() as pool:
        jobs = atomix.task_queue(f"{path}-jobs", int)
        relay.own_response = proxy_response(status)
        relay.cut()
        relay.heal()
        relay.requests.clear()
        taken = pool.submit(jobs.take, WAIT)
        until(
            lambda: all(sum(it in sent for sent in relay.requests) >= 2 for it in (b"/events", b"/sessions"))
        )
        relay.own_response = None
        atomix.map(path, int).put("a", jobs.submit(1).id)
        until(lambda: "a" in view)
        assert taken.result(WAIT)


@pytest.mark.parametrize("status", [401, 403, 301])
def test_a_denial_or_permanent_redirect_ends_running_work(status: int, relay: Relay, path: str) -> None:
    with Client(relay.url) as atomix, atomix.topic(path).subscribe() as messages:
        jobs = atomix.task_queue(f"{path}-jobs", int)
        relay.own_response = proxy_response(status)
        relay.cut()
        relay.heal()
        calls: list[Callable[[], object]] = [
            lambda: jobs.take(WAIT),
            lambda: jobs.wait(1, WAIT),
            lambda: next(iter(messages)),
        ]
        for call in calls:
            with pytest.raises(NotDone, match=f"status {status}") as error:
                call()
            assert error.type is NotDone


def test_a_missing_route_is_an_outage_only_if_the_url_worked_before(
    dev: Dev, relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Client(relay.url) as atomix, ThreadPoolExecutor() as pool:
        number = atomix.number(path)
        number.add()
        # This gives the missing route no grace, so a client that has never worked gives up immediately.
        monkeypatch.setattr(rejection.Reason, "grace", 0)
        relay.own_response = proxy_response(404)
        for url, message in [(relay.url, "check the URL"), (f"{dev.url}/wrong", "no such route")]:
            with Client(url) as new:
                for call in (new.number(path).add, new.lock("/l").acquire, new.map("/m").view().open):
                    with pytest.raises(NotDone, match=message) as error:
                        call()
                    assert error.type is NotDone
        relay.requests.clear()
        added = pool.submit(number.add)
        until(lambda: len(relay.requests) >= 3)
        relay.own_response = None
        assert added.result(WAIT) == 2


def test_a_new_client_retries_a_missing_route(stack: ExitStack) -> None:
    port, _ = serve(stack, [proxy_response(404), WHOLE])
    with Client(f"127.0.0.1:{port}") as atomix:
        assert atomix.map("/m").get("a") == 17


def test_a_rejection_keeps_the_doubt_about_an_earlier_attempt(
    stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rejection.Reason, "grace", 0)
    port, _ = serve(stack, [b"", proxy_response(404)])
    with Client(f"127.0.0.1:{port}") as atomix, pytest.raises(Unknown, match="proxy"):
        atomix.number("/n").add()


def test_a_rejected_certificate_fails_calls_but_not_workers_or_candidates(
    stack: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    # On a loaded machine, an attempt that timed out would make the outcome of a write unknown.
    monkeypatch.setattr(Transport.send, "__defaults__", (WAIT,))
    cluster = Cluster(stack, tmp_path, 1)
    for line in ("init prod", f"server {cluster.members[0]} --out server", "client web"):
        cli(f"cert {line}", tmp_path)
    for other in ("staging", "prod"):
        (tmp_path / other).mkdir()
        for line in (f"init {other}", "client web"):
            cli(f"cert {line}", tmp_path / other)
    cluster.start(0, "--tls-ca ca.pem --tls-cert server.pem --tls-key server.key")

    def client(folder: Path, url: str = cluster.http[0]) -> Client:
        files: dict[str, Any] = {"cert": folder / "web.pem", "key": folder / "web.key"}
        return stack.enter_context(Client(url, ca=tmp_path / "ca.pem", timeout=WAIT, **files))

    pool = stack.enter_context(ThreadPoolExecutor(9))
    client(tmp_path).task_queue("/jobs", int).submit(1)
    late = client(tmp_path / "staging")
    handled = threading.Event()
    worker = late.task_queue("/jobs", int).worker(lambda _: handled.set())
    stack.callback(worker.stop)
    pool.submit(worker.run)
    elected = pool.submit(late.election("/leader").lead().acquire)
    calls: list[Callable[[], object]] = [
        late.number("/n").add,
        late.number("/n").get,
        lambda: late.map("/m").put("a", "v" * 600_000),
        late.lock("/l").acquire,
        late.map("/m").view().open,
        client(tmp_path / "prod").number("/n").add,
    ]
    for error in [it.exception(WAIT) for it in [pool.submit(call) for call in calls]]:
        assert type(error) is Unavailable and "check `cert`" in str(error)
    until(lambda: "keeps retrying a rejected request" in caplog.text)
    for name in ("web.pem", "web.key"):
        shutil.copy(tmp_path / name, tmp_path / "staging")
    assert handled.wait(WAIT) and elected.result(WAIT).is_valid


def test_a_name_is_rejected_once_its_other_addresses_are_down(
    stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rejection.Reason, "grace", 0)
    unrouted, _ = serve(stack, [proxy_response(404)])
    working, _ = serve(stack, [WHOLE])
    down = port_of(reserve_address(stack))
    resolve_with(monkeypatch, lambda: [unrouted, down, working])
    with Client("localhost") as atomix:
        assert atomix.map("/m").get("a") == 17
    resolve_with(monkeypatch, lambda: [unrouted, down])
    with Client("localhost") as atomix, pytest.raises(NotDone, match="check the URL") as error:
        atomix.map("/m").get("a")
    assert error.type is NotDone


@pytest.mark.parametrize("has_tls", [False, True])
def test_the_native_port_is_recognized(stack: ExitStack, tmp_path: Path, has_tls: bool) -> None:
    cluster = Cluster(stack, tmp_path, 1)
    for line in ("init prod", f"server {cluster.members[0]} --out server"):
        cli(f"cert {line}", tmp_path)
    cluster.start(0, "--tls-ca ca.pem --tls-cert server.pem --tls-key server.key" if has_tls else "")
    for scheme in ("http", "https"):
        with Client(f"{scheme}://{cluster.members[0]}", timeout=WAIT) as atomix:
            for call in (atomix.number("/n").add, atomix.lock("/l").acquire, atomix.map("/m").view().open):
                with pytest.raises(NotDone, match=r"native port.*--http"):
                    call()


def test_a_new_client_gets_past_broken_connections_and_one_native_port(stack: ExitStack, dev: Dev) -> None:
    port, requests = serve(stack, [b""] * 8 + [WHOLE])
    with Client([f"127.0.0.1:{port}", dev.address.split(",")[0]], timeout=WAIT) as atomix:
        assert atomix.map("/m").get("a") == 17
    assert any(request.startswith(b"AtxF") for request in requests)
