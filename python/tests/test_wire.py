"""Tests the HTTP layer against a scripted server that responds as various proxies do."""

import socket
import threading
from contextlib import ExitStack, suppress

import pytest

from atomix_client import Client, NotDone, Unavailable, Unknown
from atomix_client._core.endpoint import Endpoint
from atomix_client._core.request import Request
from atomix_client._sync._handle import read
from tests.support.servers import WAIT, Dev, reserve_address, until

HEAD = b'HTTP/1.1 200 OK\r\nCONTENT-TYPE: application/json\r\nETag: "1"\r\nAtomix-Form: tagged\r\n'
WHOLE = HEAD + b"Content-Length: 2\r\n\r\n17"


def serve(stack: ExitStack, answers: list[bytes], host: str = "127.0.0.1") -> tuple[int, list[bytes]]:
    """Gives one answer on each connection, and repeats the last one. Returns the port and the requests."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = stack.enter_context(socket.create_server((host, 0), family=family))
    stack.callback(listener.shutdown, socket.SHUT_RDWR)
    requests: list[bytes] = []

    def answer() -> None:
        with suppress(OSError):
            while True:
                with listener.accept()[0] as client, suppress(ConnectionError):
                    requests.append(client.recv(65536))
                    client.sendall(answers[min(len(requests), len(answers)) - 1])

    threading.Thread(target=answer, daemon=True).start()
    return listener.getsockname()[1], requests


@pytest.mark.parametrize(
    "first",
    [
        HEAD + b"\r\n17",
        HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\n1\r\n1\r\n7\r\n0\r\n\r\n",
        b"HTTP/1.1 103 Early Hints\r\n\r\n" + WHOLE,
        WHOLE + WHOLE.replace(b"17", b"18"),
        WHOLE + b"junk",
        *[HEAD + b"Policy: a," + end + b"  b\r\nContent-Length: 2\r\n\r\n17" for end in (b"\r\n", b"\n")],
        WHOLE.replace(b"Form: ", b"Form:\r\n\t"),
        HEAD + b"Empty:\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n17\r\n0\r\nContent-Type: text/html\r\n\r\n",
    ],
)
def test_each_framing_is_read_and_answers_never_mix(stack: ExitStack, first: bytes) -> None:
    port, _ = serve(stack, [first, WHOLE.replace(b"17", b"19")])
    with Client(f"localhost:{port}") as atomix:
        assert [atomix.map("/m").get("a") for _ in range(2)] == [17, 19]


@pytest.mark.parametrize(
    "broken",
    [
        b"",
        b"\x16\x03no http\r\n\r\n",
        HEAD,
        WHOLE[:-1],
        WHOLE.replace(b"json", b"xml"),
        HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\n1\r\n",
        HEAD + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\n17",
        HEAD + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n17\r\n0\r\n\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: other\r\n\r\n" + WHOLE,
        pytest.param(HEAD + b"Padding: x\r\n" * 50_000 + b"\r\n17", id="huge head"),
    ],
)
def test_a_broken_answer_is_retried_and_leaves_doubt(stack: ExitStack, broken: bytes) -> None:
    port, requests = serve(stack, [broken, b"HTTP/1.1 400 Bad\r\n\r\n"])
    with Client(f"127.0.0.1:{port}") as atomix, pytest.raises(Unknown):
        atomix.number("/n").add()
    assert requests[0] == requests[1]


def test_ipv6_and_a_prefix_work_and_no_proxy_is_asked(
    stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    try:
        port, requests = serve(stack, [WHOLE], "::1")
    except OSError:
        pytest.skip("needs IPv6")
    monkeypatch.setenv("HTTP_PROXY", f"http://{reserve_address(stack)}")
    with Client(f"http://[::1]:{port}/ä/a%20b/") as atomix:
        assert atomix.map("/m").get("a") == 17
    assert requests[0].startswith(b"GET /%C3%A4/a%20b/v1/maps/entry/m?")
    assert b"\r\nHost: [::1]:%d\r\n" % port in requests[0]
    assert b"\r\nAccept-Encoding: identity\r\n" in requests[0]


def test_a_header_cannot_start_another(stack: ExitStack) -> None:
    port, requests = serve(stack, [WHOLE])
    with Client(f"127.0.0.1:{port}", timeout=0.5) as atomix, pytest.raises(Unavailable):
        read(atomix._link, Request("GET", "numbers/n", headers={"Last-Event-ID": "1\r\nOther: 2"}))
    assert requests and not any(requests)


def test_idle_connections_are_closed(dev: Dev, path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("atomix_client._core.pool.IDLE_TIME", 0.2)
    with Client(dev.url) as atomix:
        for _ in range(2):
            assert [atomix.number(path).get() for _ in range(3)] == [0, 0, 0]
            until(lambda: not atomix._link.local.transport._pool.idle)


def test_a_host_is_named_in_ascii_and_without_its_usual_port() -> None:
    endpoint = Endpoint("https://Bücher.invalid")
    assert (endpoint.authority, endpoint.port, endpoint.prefix) == ("xn--bcher-kva.invalid", 443, "")


def limited(status: int, pause: str) -> bytes:
    date = "Date: Mon, 04 Jan 2027 10:00:00 GMT"
    return f"HTTP/1.1 {status} X\r\n{date}\r\nRetry-After: {pause}\r\nContent-Length: 0\r\n\r\n".encode()


@pytest.mark.parametrize("pause", ["60", "Mon, 04 Jan 2027 10:01:00 GMT"])
def test_retry_after_pauses_one_route_at_one_url(stack: ExitStack, pause: str) -> None:
    port, requests = serve(stack, [limited(429, pause), limited(429, pause), WHOLE])
    url = f"http://127.0.0.1:{port}"
    with Client(url, timeout=1) as atomix:
        for call in (atomix.number("/n").get, atomix.number("/n").watch):
            with pytest.raises(Unavailable):
                call()
        assert len(requests) == 2
        assert atomix.number("/other").get() == 17
    busy, _ = serve(stack, [limited(429, pause)])
    with Client([f"127.0.0.1:{busy}", url]) as atomix:
        atomix._link.local.transport.url = f"http://127.0.0.1:{busy}"
        assert atomix.number("/n").get() == 17


@pytest.mark.parametrize(("status", "pause"), [(503, "600"), (429, "soon"), (429, "-1"), (429, "0.2")])
def test_a_call_continues_after_other_pauses(stack: ExitStack, status: int, pause: str) -> None:
    port, _ = serve(stack, [limited(status, pause), WHOLE])
    with Client(f"127.0.0.1:{port}") as atomix:
        assert atomix.number("/n").get() == 17


def test_a_large_task_id_may_arrive_as_a_string(stack: ExitStack) -> None:
    body = b'{"id":"9007199254740993","is_new":true,"data":1}'
    port, _ = serve(stack, [HEAD + b"\r\n" + body])
    with Client(f"127.0.0.1:{port}") as atomix:
        task = atomix.task_queue("/q").get(1)
        assert task and task.id == atomix.task_queue("/q").submit(1).id == 2**53 + 1


def test_a_stream_waits_for_its_reader(atomix: Client, path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("atomix_client._core.feed.BACKLOG", 2)
    topic = atomix.topic(path, int)
    with topic.subscribe() as messages:
        for number in range(30):
            topic.publish(number)
        assert [messages.next(WAIT) for _ in range(30)] == list(range(30))


def test_large_values_travel_and_oversized_ones_are_not_done(atomix: Client, path: str) -> None:
    table = atomix.map(path, str)
    table.put("a", "v" * 600_000)
    for key, value in [("k" * 70_000, ""), ("a", "v" * 20_000_000)]:
        with pytest.raises(NotDone):
            table.put(key, value)
    assert table.get("a") == "v" * 600_000
