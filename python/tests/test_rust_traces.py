"""Traces follow tasks between Python and the Rust program in tests/examples/traces."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from atomix_client import Client
from tests.support.servers import BINARY, WAIT, Dev
from tests.support.telemetry import Telemetry, installed

EXAMPLE = Path(BINARY).with_name("example-traces")

pytestmark = pytest.mark.skipif(not EXAMPLE.exists(), reason="run `cargo xtask examples` first")


@pytest.fixture
def telemetry(monkeypatch: pytest.MonkeyPatch) -> Telemetry:
    monkeypatch.setattr("atomix_client._telemetry._tracer", installed().tracer)
    monkeypatch.setattr("atomix_client._measuring._paths", set())
    return installed()


def rust_spans(role: str, path: str, dev: Dev) -> list[Any]:
    output = subprocess.check_output([EXAMPLE, role, path, dev.address], text=True, timeout=WAIT)
    return [json.loads(line) for line in output.splitlines()]


def id_of(context: Any) -> str:
    return f"{context.trace_id:032x}-{context.span_id:016x}"


def test_a_rust_workers_attempts_link_to_a_python_producer(
    atomix: Client, dev: Dev, telemetry: Telemetry, path: str
) -> None:
    with telemetry.tracer.start_as_current_span("sign up"):
        atomix.task_queue(path, str).submit("ada@example.org")
    [send] = telemetry.spans(f"send {path}")
    attempts = [span for span in rust_spans("work", path, dev) if span["name"] == f"process {path}"]
    assert [(span["attributes"]["atomix.result"], span["links"]) for span in attempts] == [
        ("failed", [id_of(send.context)]),
        ("done", [id_of(send.context)]),
    ]
    for span in attempts:
        assert span["attributes"]["messaging.message.id"] == send.attributes["messaging.message.id"]


def test_a_python_workers_attempt_links_to_a_rust_producer(
    atomix: Client, dev: Dev, telemetry: Telemetry, path: str
) -> None:
    [send] = [span for span in rust_spans("submit", path, dev) if span["name"] == f"send {path}"]
    attempt = atomix.task_queue(path, str).take(WAIT)
    assert attempt
    attempt.done()
    [process] = telemetry.spans(f"process {path}")
    assert [id_of(link.context) for link in process.links] == [send["id"]]
