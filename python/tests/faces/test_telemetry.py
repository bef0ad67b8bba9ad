"""Traces follow tasks, and clients and workers report metrics."""

from collections.abc import Mapping

import pytest
from opentelemetry import baggage, context, trace

from atomix_client import Dead, NotDone, QueueSettings, Unknown
from atomix_client.aio import Attempt, Client
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev
from tests.support.tasks import until
from tests.support.telemetry import Telemetry, installed

FOREIGN = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
ATTEMPTS = "atomix_worker_attempt_seconds"


@pytest.fixture
def telemetry(monkeypatch: pytest.MonkeyPatch) -> Telemetry:
    monkeypatch.setattr("atomix_client._telemetry._tracer", installed().tracer)
    monkeypatch.setattr("atomix_client._measuring._paths", set())
    return installed()


async def test_each_attempt_is_a_new_trace_that_links_to_the_submitter(
    atomix: Client, telemetry: Telemetry, path: str
) -> None:
    jobs = atomix.task_queue(path, str)
    await jobs.configure(QueueSettings(backoff=(0.01, 0.01)))
    token = context.attach(baggage.set_baggage("user", "secret"))
    with telemetry.tracer.start_as_current_span("request") as request:
        job = await jobs.submit("secret", key="secret", headers={"own": "1"})
    context.detach(token)
    seen = []

    async def handle(attempt: Attempt[str]) -> None:
        seen.append((trace.get_current_span().get_span_context(), sorted(attempt.headers)))
        if attempt.number == 1:
            raise ValueError("secret")
        worker.stop()

    worker = jobs.worker(handle)
    with telemetry.tracer.start_as_current_span("main"):
        await worker.run()
    [send], attempts = telemetry.spans(f"send {path}"), telemetry.spans(f"process {path}")
    assert (send.parent, send.kind) == (request.get_span_context(), trace.SpanKind.PRODUCER)
    assert seen == [(span.context, ["own", "traceparent"]) for span in attempts]
    for span in attempts:
        assert (span.parent, span.kind) == (None, trace.SpanKind.CONSUMER)
        assert [link.context.span_id for link in span.links] == [send.context.span_id]
    names = ("atomix.attempt", "atomix.result", "error.type")
    assert [(*map(span.attributes.get, names), span.status.is_ok) for span in attempts] == [
        (1, "failed", "failed", False),
        (2, "done", None, True),
    ]
    for span in (send, *attempts):
        assert span.attributes["messaging.message.id"] == str(job.id)
        assert "secret" not in span.to_json()
    assert all("atomix.waited_ms" in span.attributes for span in attempts)
    assert telemetry.total("atomix_worker_wait_seconds", path=path) == 2


async def test_a_transaction_has_the_context_of_each_submission(
    atomix: Client, telemetry: Telemetry, path: str
) -> None:
    jobs = atomix.task_queue(path, int)
    async with atomix.transaction() as txn:
        for number in range(2):
            jobs.within(txn).submit(number)
    parents = [task.headers["traceparent"].split("-")[2] async for task in jobs.list("waiting")]
    assert parents == [f"{span.context.span_id:016x}" for span in telemetry.spans(f"send {path}")]


@pytest.mark.parametrize(
    ("headers", "links"), [({"TraceParent": FOREIGN}, 1), ({"traceparent": "?"}, 0), ({"a": "b" * 16360}, 0)]
)
async def test_the_applications_headers_come_first(
    atomix: Client, telemetry: Telemetry, path: str, headers: Mapping[str, str], links: int
) -> None:
    jobs = atomix.task_queue(path, int)
    await jobs.submit(1, headers=headers)
    attempt = await jobs.take(WAIT)
    assert attempt and attempt.headers == headers
    await attempt.done()
    assert [len(span.links) for span in telemetry.spans(f"process {path}")] == [links]


async def test_tracing_never_makes_a_task_too_large(atomix: Client, telemetry: Telemetry, path: str) -> None:
    jobs = atomix.task_queue(path, str)
    state = trace.TraceState([("a", "x" * 250), ("b", "x" * 250)])
    caller = trace.SpanContext(1, 1, True, trace.TraceFlags(trace.TraceFlags.SAMPLED), state)
    with trace.use_span(trace.NonRecordingSpan(caller)):
        await jobs.submit("x")
        await jobs.submit("x" * (2**20 - 400))
    async with atomix.transaction() as txn:
        for _ in range(100):
            jobs.within(txn).submit("x" * 10_400, headers={"own": "1"})
    with pytest.raises(NotDone, match="too large"):
        await jobs.submit("x" * 2**20)
    assert [task.headers async for task in jobs.list("waiting")][1:] == [{}] + [{"own": "1"}] * 100
    attempt = await jobs.take(WAIT)
    assert attempt and attempt.headers["tracestate"] == state.to_header()
    assert telemetry.spans(f"send {path}")[-1].attributes["error.type"] == "not_done"


async def test_without_an_sdk_a_task_has_no_headers(atomix: Client, path: str) -> None:
    jobs = atomix.task_queue(path, int)
    task = await jobs.get((await jobs.submit(1)).id)
    assert task and not task.headers


async def test_attempts_are_counted_once_by_result(atomix: Client, telemetry: Telemetry, path: str) -> None:
    jobs = atomix.task_queue(path, str)
    for task in ("commit", "early", "dead", "abort", 7, "release"):
        await atomix.task_queue(path).submit(task)
    await jobs.configure(QueueSettings(backoff=(600, 600)))

    async def handle(attempt: Attempt[str]) -> None:
        if attempt.data == "commit":
            async with atomix.transaction() as txn:
                attempt.within(txn).done()
        elif attempt.data == "early":
            await attempt.done()
            assert trace.get_current_span().is_recording()
        elif attempt.data == "dead":
            raise Dead("no")
        elif attempt.data == "abort":
            await jobs.abort(attempt.id)
        else:
            worker.stop()
            await attempt.release()

    worker = jobs.worker(handle)
    await worker.run()
    results = ["done", "done", "failed", "lost", "unreadable", "canceled"]
    assert [span.attributes["atomix.result"] for span in telemetry.spans(f"process {path}")] == results
    counts = {it.attributes["result"]: it.count for it in telemetry.points(ATTEMPTS, path=path)}
    assert counts == {result: results.count(result) for result in results}


async def test_only_the_first_queues_have_a_label(
    atomix: Client, telemetry: Telemetry, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._measuring._MAX_PATHS", 1)
    before = telemetry.total(ATTEMPTS, path="others")
    for name in ("a", "b", "a"):
        jobs = atomix.task_queue(f"{path}/{name}", int)
        await jobs.submit(1)
        attempt = await jobs.take(WAIT)
        assert attempt
        await attempt.done()
    assert telemetry.total(ATTEMPTS, path=f"{path}/a") == 2
    assert telemetry.total(ATTEMPTS, path="others") == before + 1


async def test_calls_are_counted_by_kind_and_outcome(
    atomix: Client, relay: Relay, telemetry: Telemetry, path: str
) -> None:
    def counts() -> list[int]:
        pairs = [("map", "done"), ("long", "not_done"), ("map", "unknown")]
        return [telemetry.total("atomix_client_call_seconds", kind=it, outcome=end) for it, end in pairs]

    before = counts()
    await atomix.map(path).put("a", 1)
    with pytest.raises(NotDone):
        await atomix.number(path).add(1)
    relay.answers_to_lose = 1000
    async with Client(relay.url, timeout=1) as far:
        with pytest.raises(Unknown):
            await far.map(path).put("a", 2)
    assert counts() == [count + 1 for count in before]


async def test_the_decisions_of_rate_limiters_are_counted(
    atomix: Client, telemetry: Telemetry, path: str
) -> None:
    a, b = (atomix.rate_limiter(f"{path}/{name}", 3, 3600) for name in "ab")
    await a.acquire("k")
    for _ in range(2):
        await a.try_acquire_all([(a, "k", 1), (b, "k", 3)])
        await b.try_acquire("k")
    name, results = "atomix_client_rate_limiter_calls_total", ("permitted", "rejected")
    counts = [telemetry.total(name, path=it.path, result=result) for it in (a, b) for result in results]
    assert counts == [2, 0, 1, 3]


async def test_sessions_and_lost_grants_are_reported(
    dev: Dev, relay: Relay, telemetry: Telemetry, path: str
) -> None:
    def losses() -> list[int]:
        reasons = ("revoked", "lapsed", "session_ended")
        return [telemetry.total("atomix_client_grants_lost_total", reason=it) for it in reasons]

    before, suspended = losses(), telemetry.total("atomix_client_sessions", state="suspended")
    async with Client(relay.url, session_timeout=SHORT) as far:
        revoked, lapsed = await far.lock(path).acquire(), await far.lock(f"{path}/b").acquire()
        assert telemetry.total("atomix_client_sessions", state="connected") >= 1
        dev.revoke(path)
        assert await revoked.lost(WAIT)
        relay.cut()
        assert await lapsed.lost(WAIT)
        assert telemetry.total("atomix_client_sessions", state="suspended") == suspended + 1
        relay.heal()
        # Closing the client loses this lock on purpose, which doesn't count.
        closed = await far.lock(f"{path}/c").acquire()
    await until(closed._holding.over.is_set)
    assert losses() == [before[0] + 1, before[1] + 1, before[2]]
