"""Collects the spans and metrics of the test process with OpenTelemetry's SDK."""

from functools import cache
from typing import Any

from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter


class Telemetry:
    """An SDK. Its tracer isn't global, because that can't be undone and would change other tests' headers."""

    def __init__(self) -> None:
        self._spans = InMemorySpanExporter()
        self._metrics = InMemoryMetricReader()
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(self._spans))
        self.tracer = provider.get_tracer("test")
        metrics.set_meter_provider(MeterProvider([self._metrics]))

    def spans(self, name: str) -> list[Any]:
        return [span for span in self._spans.get_finished_spans() if span.name == name]

    def points(self, name: str, **labels: str) -> list[Any]:
        data = self._metrics.get_metrics_data()
        scopes = [it for resource in (data.resource_metrics if data else ()) for it in resource.scope_metrics]
        found = [metric for scope in scopes for metric in scope.metrics if metric.name == name]
        points = [point for metric in found for point in metric.data.data_points]
        return [point for point in points if labels.items() <= dict(point.attributes or {}).items()]

    def total(self, name: str, **labels: str) -> int:
        """Returns the value of a counter or gauge, or the number of a histogram's measurements."""
        return sum(it.count if hasattr(it, "count") else it.value for it in self.points(name, **labels))


installed = cache(Telemetry)
