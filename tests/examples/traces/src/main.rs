//! A producer and a worker whose traces are linked. Each prints its spans as lines of JSON.
//!
//! ```text
//! example-traces submit /mails 127.0.0.1:8701
//! example-traces work /mails 127.0.0.1:8701
//! ```
//!
//! The worker fails a task's first attempt, and exits after the second one. Either side can also be a Python
//! program.

use std::error::Error;
use std::time::Duration;

use atomix::queue::Failure;
use atomix::{Atomix, DistributedTaskQueue, QueueSettings};
use opentelemetry::trace::SpanContext;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use serde_json::{Map, json};
use tokio::sync::Notify;
use tracing::{Instrument, info_span};

/// Prints spans. A real service would use the exporter of the `opentelemetry-otlp` crate instead.
#[derive(Debug)]
struct Printer;

impl SpanExporter for Printer {
    async fn export(&self, spans: Vec<SpanData>) -> OTelSdkResult {
        let id = |context: &SpanContext| format!("{}-{}", context.trace_id(), context.span_id());
        for span in spans {
            let attributes =
                span.attributes.iter().map(|it| (it.key.to_string(), it.value.to_string().into()));
            let line = json!({
                "name": span.name,
                "kind": format!("{:?}", span.span_kind),
                "id": id(&span.span_context),
                "parent": span.parent_span_id.to_string(),
                "links": Vec::from_iter(span.links.iter().map(|link| id(&link.span_context))),
                "attributes": Map::from_iter(attributes),
            });
            println!("{line}");
        }
        Ok(())
    }
}

async fn work(mails: &DistributedTaskQueue<String>) -> Result<(), atomix::QueueError> {
    let is_sent = Notify::new();
    let worker = mails.worker().run_until(is_sent.notified(), async |_address, attempt| {
        if attempt.number() == 1 {
            return Err(Failure::retry_after(Duration::from_millis(10), "the mail server is busy"));
        }
        tokio::time::sleep(Duration::from_millis(10)).instrument(info_span!("deliver")).await;
        is_sent.notify_one();
        Ok(())
    });
    worker.await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let (is_worker, path, server) = match &arguments[..] {
        [role, path, server] if role == "submit" || role == "work" => (role == "work", path, server),
        _ => return Err("usage: example-traces submit|work PATH SERVER".into()),
    };
    let provider = SdkTracerProvider::builder().with_batch_exporter(Printer).build();
    example_traces::export_traces(&provider);

    let atomix = Atomix::connect([server.as_str()]).await?;
    let mails = atomix.task_queue::<String>(path, QueueSettings::default()).await?;
    if is_worker {
        work(&mails).await?;
    } else {
        async { mails.submit("ada@example.org").await }.instrument(info_span!("sign up")).await?;
    }
    atomix.close().await?;
    Ok(provider.shutdown()?)
}
