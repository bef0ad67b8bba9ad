"""The client recognizes certain errors by their text. Only older servers send them, so we simulate those."""

import json
from contextlib import ExitStack

import pytest

from atomix_client import Client, NotDone
from tests.test_wire import serve


def rejecting(stack: ExitStack, detail: str) -> Client:
    """Returns a client of a server that rejects every request as malformed."""
    body = json.dumps({"status": 400, "code": "malformed", "effect": "not-done", "detail": detail})
    head = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\n\r\n"
    port, _ = serve(stack, [(head + body).encode()])
    return stack.enter_context(Client(f"127.0.0.1:{port}"))


def test_a_server_before_0_1_5_keeps_no_outcomes(stack: ExitStack) -> None:
    atomix = rejecting(stack, "unknown field `keep_outcome`, expected one of `delay_ms`, `priority`")
    with pytest.raises(NotDone) as raised:
        atomix.task_queue("/q").submit(1, keep_outcome=True)
    assert raised.value.code == "needs-upgrade"


def test_a_server_before_0_1_4_completes_no_task_in_a_transaction(stack: ExitStack) -> None:
    atomix = rejecting(stack, 'then[0]: this list has no operation "tasks done"')
    with pytest.raises(NotDone) as raised, atomix.transaction() as transaction:
        atomix.number("/n").within(transaction).add()
    assert raised.value.code == "needs-upgrade"
