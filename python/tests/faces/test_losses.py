"""How a worker learns that its task was aborted, and what that task holds up."""

import pytest

from atomix_client.aio import Attempt, Client
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev
from tests.support.tasks import together, until

POLL = b"GET /v1/sessions/current/losses"
RENEWAL = b"PUT /v1/sessions/current"
LONG = 3600
"""A session timeout with which no renewal is due during a test."""


def count(relay: Relay, prefix: bytes) -> int:
    return sum(request.startswith(prefix) for request in relay.requests)


async def test_a_session_polls_for_losses_once_it_holds_a_task(
    atomix: Client, relay: Relay, path: str
) -> None:
    jobs = atomix.task_queue(path, int)
    async with Client(relay.url, session_timeout=LONG) as far:
        async with far.lock(f"{path}/lock"):
            assert await far.task_queue(path, int).take(0.1) is None
        assert count(relay, POLL) == 0
        attempts: list[Attempt[int]] = []
        for number in range(3):
            await jobs.submit(number)
            attempt = await far.task_queue(path, int).take(WAIT)
            assert attempt
            attempts.append(attempt)
        for attempt in attempts:
            assert attempt.is_valid and await jobs.abort(attempt.id)
            assert await attempt.lost(WAIT)
        assert count(relay, RENEWAL) == 0


async def test_the_poll_also_reports_the_loss_of_another_grant(atomix: Client, dev: Dev, path: str) -> None:
    await atomix.task_queue(path, int).submit(1)
    async with Client(dev.url, session_timeout=LONG) as far:
        attempt = await far.task_queue(path, int).take(WAIT)
        guard = await far.lock(f"{path}/lock").acquire()
        dev.revoke(f"{path}/lock")
        assert await guard.lost(WAIT) and attempt and attempt.is_valid


async def test_a_loss_that_overtakes_its_task_is_not_missed(atomix: Client, relay: Relay, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1)
    async with Client(relay.url, session_timeout=LONG) as far:
        assert await far.task_queue(path, int).take(WAIT)
        await until(lambda: count(relay, POLL))
        second = await jobs.submit(2)
        relay.held_response = b"POST /v1/tasks/take"

        async def take() -> None:
            # On a busy machine, the take can time out. Its retry then gets no task.
            attempt = await far.task_queue(path, int).take(0)
            assert attempt is None or await attempt.lost(WAIT)

        async def abort() -> None:
            await until(lambda: relay.is_holding_response)
            await jobs.abort(second.id)
            await until(lambda: any(b"known=" in request for request in relay.requests))
            relay.held_response = None

        await together(take, abort)


@pytest.mark.parametrize(("status", "code"), [(404, b"no-route"), (501, b"needs-upgrade"), (429, b"limit")])
async def test_renewals_report_an_abort_if_the_poll_is_refused(
    atomix: Client, relay: Relay, path: str, status: int, code: bytes
) -> None:
    body = b'{"code": "%s", "effect": "not-done", "detail": "no"}' % code
    relay.own_response = b"HTTP/1.1 %d No\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (
        status,
        len(body),
        body,
    )
    relay.own_prefix = POLL
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1)
    async with Client(relay.url, session_timeout=SHORT) as far:
        attempt = await far.task_queue(path, int).take(WAIT)
        await until(lambda: count(relay, POLL))
        assert attempt and await jobs.abort(attempt.id) and await attempt.lost(WAIT)
        assert attempt._holding.verdict == "withdrawn"


async def test_an_aborted_task_that_never_arrived_is_released(
    atomix: Client, relay: Relay, path: str
) -> None:
    jobs = atomix.task_queue(path, int)
    first = await jobs.submit(1, group="g")
    await jobs.submit(2, group="g")
    async with Client(relay.url, session_timeout=SHORT) as far:
        relay.held_response = b"POST /v1/tasks/take"

        async def take() -> None:
            attempt = await far.task_queue(path, int).take(WAIT)
            assert attempt and attempt.data == 2

        async def abort() -> None:
            await until(lambda: relay.is_holding_response)
            await jobs.abort(first.id)
            # The client gives up on the held response, and its retry finds that the task is gone.
            await until(lambda: count(relay, b"POST /v1/tasks/take") > 1)
            relay.held_response = None

        await together(take, abort)
