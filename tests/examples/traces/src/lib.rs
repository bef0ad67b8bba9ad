//! Connects Atomix's task queues to OpenTelemetry. `docs/guide/observing.md` shows this code.

use std::collections::HashMap;

use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{TraceContextExt, TracerProvider};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::prelude::*;

/// Sends this process's spans to `provider`, and links each attempt to the trace that submitted its task.
pub fn export_traces(provider: &SdkTracerProvider) {
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("my-service"));
    tracing_subscriber::registry().with(layer.with_filter(LevelFilter::INFO)).init();
    atomix::queue::set_trace_hooks(
        |span| {
            let mut headers = HashMap::new();
            TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
            headers
        },
        |span, attempt| {
            let headers: HashMap<String, String> =
                attempt.headers().map(|(name, value)| (name.to_lowercase(), value.into())).collect();
            let submitter = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
            span.add_link(submitter.span().span_context().clone());
        },
    );
}
