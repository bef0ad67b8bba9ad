"""Measures calls, submissions and attempts in the application's own thread, where its trace context is."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Any

from ._errors import Lost, ResultLost, Unknown
from ._telemetry import Span, counter, durations
from ._time import now

_HEADER_BYTES = 16 * 1024
_BYTES_PER_HEADER = 16
_MAX_PATHS = 100
"""How many queues, and how many limiters, get their own label. An application may have one for each user."""
_KINDS = {
    "elections": "election",
    "groups": "group",
    "ids": "ids",
    "journals": "journal",
    "locks": "lock",
    "maps": "map",
    "multimaps": "multimap",
    "numbers": "long",
    "queues": "queue",
    "rate-limiters": "rate-limiter",
    "semaphores": "semaphore",
    "sets": "set",
    "shards": "shards",
    "tasks": "queue",
    "topics": "topic",
    "transactions": "transaction",
    "values": "value",
}
"""The resource type for the first segment of each route."""

_record_call = durations("atomix_client_call_seconds", "How long calls took, including their retries.")
_record_run = durations("atomix_worker_attempt_seconds", "How long attempts at tasks ran.")
_record_wait = durations("atomix_worker_wait_seconds", "How long tasks were due before they were delivered.")
_count_limited = counter("atomix_client_rate_limiter_calls_total", "An application's calls for permits.")
_paths: set[str] = set()
_limiter_paths: set[str] = set()


def _outcome(error: BaseException | None) -> str:
    if error is None or isinstance(error, ResultLost):
        return "done"
    if isinstance(error, Unknown):
        return "unknown"
    return "not_done" if isinstance(error, Exception) else "canceled"


def _path_label(path: str, known: set[str]) -> str:
    if len(known) < _MAX_PATHS:
        known.add(path)
    return path if path in known else "others"


def count_limited_call(path: str, *, is_permitted: bool) -> None:
    """Counts a rate limiter's decision."""
    result = "permitted" if is_permitted else "rejected"
    _count_limited(1, {"path": _path_label(path, _limiter_paths), "result": result})


class TimedCall:
    """A block that records the duration and the outcome of a call to `route`."""

    def __init__(self, route: str) -> None:
        self._kind = _KINDS.get(route.partition("/")[0], "other")

    def __enter__(self) -> None:
        self._began = now()

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        _record_call(now() - self._began, {"kind": self._kind, "outcome": _outcome(error)})


class Submission:
    """A block with the span of one submission. `headers` has the application's headers and the trace's."""

    def __init__(self, path: str, headers: Mapping[str, str] | None) -> None:
        self._path = path
        self._span = Span()
        self.own_headers = self.headers = dict(headers or {})

    def __enter__(self) -> "Submission":
        context = self._span.start_sending(self._path)
        if context and not any(str(it).lower() in ("traceparent", "tracestate") for it in self.own_headers):
            headers = self.own_headers | context
            texts = (f"{name}{text}".encode(errors="replace") for name, text in headers.items())
            if sum(len(text) + _BYTES_PER_HEADER for text in texts) <= _HEADER_BYTES:
                self.headers = headers
        return self

    @property
    def is_traced(self) -> bool:
        return self.headers is not self.own_headers

    def note_id(self, task: int) -> None:
        self._span.set("messaging.message.id", str(task))

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if (outcome := _outcome(error)) in ("not_done", "unknown"):
            self._span.fail(outcome)
        self._span.end()


class AttemptMeter:
    """The span and the metrics of one attempt. It records nothing unless the attempt was started."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._span = Span()
        self._began: float | None = None
        """When the attempt started, until it has a result."""
        self._block: ExitStack | None = None

    def start(self, grant: Mapping[str, Any]) -> None:
        self._span.start_processing(self._path, grant.get("headers", {}))
        self._span.set("messaging.message.id", str(grant["task"]))
        self._span.set("atomix.attempt", grant["attempt"])
        if (waited := grant.get("waited_ms")) is not None:
            self._span.set("atomix.waited_ms", waited)
            _record_wait(waited / 1000, {"path": _path_label(self._path, _paths)})
        self._began = now()

    def enter(self) -> None:
        """Makes the span current, and keeps it open until `leave` even if the result comes earlier."""
        self._block = ExitStack()
        self._block.enter_context(self._span.as_current())

    def leave(self) -> None:
        if self._block:
            self._block.close()
        self._span.end()

    @contextmanager
    def reporting(self, result: str) -> Iterator[None]:
        """A block that reports `result` to the cluster, which doesn't count as the attempt's run time."""
        ended = now()
        try:
            yield
        except Lost:
            result = "lost"
            raise
        finally:
            self.finish(result, ended)

    def finish(self, result: str, ended: float | None = None) -> None:
        """Records the attempt's result. Only the first one counts."""
        began, self._began = self._began, None
        if began is None:
            return
        _record_run((ended or now()) - began, {"path": _path_label(self._path, _paths), "result": result})
        self._span.set("atomix.result", result)
        if result in ("failed", "unreadable", "lost"):
            self._span.fail(result)
        if self._block is None:
            self._span.end()
