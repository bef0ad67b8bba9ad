"""Reports traces and metrics to OpenTelemetry. This is the only module that imports it.

The package works without `opentelemetry-api`, and that library does nothing until the application configures
an SDK. The names are those of the Rust client. Keys, payloads and error messages are never reported.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any, TypeAlias

try:
    from opentelemetry import metrics, trace
    from opentelemetry.context import Context
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
except Exception:
    # This isn't only `ImportError`, because the import also fails in a frozen program without its metadata.
    _IS_INSTALLED = False
else:
    _IS_INSTALLED = True
    _meter = metrics.get_meter("atomix")
    _tracer = trace.get_tracer("atomix")
    # The global propagator would also store baggage, which may be private.
    _propagator = TraceContextTextMapPropagator()

Labels: TypeAlias = Mapping[str, str]
Record: TypeAlias = Callable[[float, Labels], None]

_BUCKETS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600)
"""The default buckets of a histogram assume milliseconds."""


def _ignore(amount: float, labels: Labels) -> None:
    pass


def is_measuring() -> bool:
    """Returns whether the application has configured an SDK for metrics. The API's providers do nothing."""
    return _IS_INSTALLED and not metrics.get_meter_provider().__module__.startswith(f"{metrics.__name__}.")


def durations(name: str, description: str) -> Record:
    if not _IS_INSTALLED:
        return _ignore
    try:
        histogram = _meter.create_histogram(
            name, "s", description, explicit_bucket_boundaries_advisory=_BUCKETS
        )
    except TypeError:
        # The application may have OpenTelemetry before 1.30, which can't suggest buckets.
        histogram = _meter.create_histogram(name, "s", description)
    return histogram.record


def counter(name: str, description: str) -> Record:
    return _meter.create_counter(name, description=description).add if _IS_INSTALLED else _ignore


def gauge(name: str, description: str, read: Callable[[], Iterable[tuple[float, Labels]]]) -> None:
    """Registers a gauge. The SDK calls `read` from any thread, whenever it collects metrics."""
    if _IS_INSTALLED:
        callbacks = [lambda _: [metrics.Observation(*reading) for reading in read()]]
        _meter.create_observable_gauge(name, callbacks, description=description)


class Span:
    """A span for an operation on a task queue, which does nothing until it is started."""

    def __init__(self) -> None:
        self._span: trace.Span | None = None

    def start_sending(self, path: str) -> dict[str, str]:
        """Starts a child of the caller's span, and returns the task headers that refer to it."""
        headers: dict[str, str] = {}
        if _IS_INSTALLED:
            self._start("send", path, trace.SpanKind.PRODUCER)
            assert self._span
            _propagator.inject(headers, trace.set_span_in_context(self._span))
        return headers

    def start_processing(self, path: str, headers: Labels) -> None:
        """Starts a new trace, which links to the span that `headers` refer to.

        With the submitter as its parent, a task that retries or submits itself would be one endless trace.
        """
        if _IS_INSTALLED:
            carrier = {name.lower(): text for name, text in headers.items()}
            submitter = trace.get_current_span(_propagator.extract(carrier, Context())).get_span_context()
            links = [trace.Link(submitter)] if submitter.is_valid else []
            self._start("process", path, trace.SpanKind.CONSUMER, context=Context(), links=links)

    def _start(self, operation: str, path: str, kind: "trace.SpanKind", **options: Any) -> None:
        attributes = {
            "messaging.system": "atomix",
            "messaging.destination.name": path,
            "messaging.operation.name": operation,
            "messaging.operation.type": operation,
        }
        self._span = _tracer.start_span(f"{operation} {path}", kind=kind, attributes=attributes, **options)

    def set(self, name: str, value: str | int) -> None:
        if self._span:
            self._span.set_attribute(name, value)

    def fail(self, error_type: str) -> None:
        if self._span:
            self._span.set_attribute("error.type", error_type)
            self._span.set_status(trace.Status(trace.StatusCode.ERROR))

    def as_current(self) -> AbstractContextManager[object]:
        if self._span is None:
            return nullcontext()
        return trace.use_span(self._span, record_exception=False, set_status_on_exception=False)

    def end(self) -> None:
        if self._span:
            self._span.end()
            self._span = None
