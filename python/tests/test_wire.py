"""Tests the HTTP layer against a scripted server that responds as various proxies do."""

import socket
import threading
from contextlib import ExitStack, suppress

import pytest

from atomix_client import Client, NotDone, Unknown
from atomix_client._core.endpoint import Endpoint
from tests.support.servers import WAIT, reserve_address

HEAD = b'HTTP/1.1 200 OK\r\nCONTENT-TYPE: application/json\r\nETag: "1"\r\n'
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
                with listener.accept()[0] as client:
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
    ],
)
def test_each_framing_is_read_and_answers_never_mix(stack: ExitStack, first: bytes) -> None:
    port, _ = serve(stack, [first, WHOLE.replace(b"17", b"19")])
    with Client(f"localhost:{port}") as atomix:
        assert [atomix.map("/m").get("a") for _ in range(2)] == [17, 19]


@pytest.mark.parametrize(
    "broken", [b"", b"\x16\x03no http\r\n\r\n", WHOLE[:-1], WHOLE.replace(b"json", b"xml")]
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


def test_a_host_is_named_in_ascii_and_without_its_usual_port() -> None:
    endpoint = Endpoint("https://Bücher.invalid")
    assert (endpoint.authority, endpoint.port, endpoint.prefix) == ("xn--bcher-kva.invalid", 443, "")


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
