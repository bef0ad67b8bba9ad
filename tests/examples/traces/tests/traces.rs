//! Tests the spans that reach an OpenTelemetry exporter.

use std::sync::{Mutex, Once};
use std::time::Duration;

use atomix::guests::{Guest, Reception};
use atomix::queue::op::HEADER_BYTES;
use atomix::queue::{Failure, Outcome, Schedule, TaskOptions, TaskState};
use atomix::{Atomix, Cluster, DistributedTaskQueue, Join, QueueSettings, Transaction};
use opentelemetry::trace::{SpanId, SpanKind, Status};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use tracing::{Instrument, info_span};

use crate::{ONE_AT_A_TIME, until};

static SPANS: Mutex<Vec<SpanData>> = Mutex::new(Vec::new());

#[derive(Debug)]
struct Collector;

impl SpanExporter for Collector {
    async fn export(&self, spans: Vec<SpanData>) -> OTelSdkResult {
        SPANS.lock().unwrap().extend(spans);
        Ok(())
    }
}

async fn start(path: &str) -> (Cluster, Atomix, DistributedTaskQueue<String>) {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        example_traces::export_traces(&SdkTracerProvider::builder().with_simple_exporter(Collector).build());
    });
    let cluster = Cluster::dev(1).await.unwrap();
    let atomix = cluster.client().await.unwrap();
    let tasks = atomix.task_queue(path, QueueSettings::default()).await.unwrap();
    (cluster, atomix, tasks)
}

fn spans(name: &str) -> Vec<SpanData> {
    SPANS.lock().unwrap().iter().filter(|span| span.name == name).cloned().collect()
}

fn attribute(span: &SpanData, key: &str) -> Option<String> {
    span.attributes.iter().find(|it| it.key.as_str() == key).map(|it| it.value.to_string())
}

fn links(span: &SpanData) -> Vec<SpanId> {
    span.links.iter().map(|link| link.span_context.span_id()).collect()
}

#[tokio::test]
async fn each_attempt_starts_a_trace_that_links_to_the_submission() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (_cluster, _atomix, tasks) = start("/retried").await;
    let outcome = info_span!("request").in_scope(|| tasks.submit_and_wait("private"));
    let stop = async { assert_eq!(outcome.await, Ok(Outcome::Done)) };
    let worker = tasks.worker().run_spawned_until(stop, async |_, attempt| {
        drop(info_span!("handler"));
        if attempt.number() == 1 { Err(Failure::retry_after(Duration::ZERO, "private")) } else { Ok(()) }
    });
    worker.instrument(info_span!("starter")).await.unwrap();

    let ([request], [send]) = (&spans("request")[..], &spans("send /retried")[..]) else {
        panic!("{SPANS:?}")
    };
    assert_eq!((send.parent_span_id, &send.span_kind), (request.span_context.span_id(), &SpanKind::Producer));
    let (attempts, handlers) = (spans("process /retried"), spans("handler"));
    let expected = [("1", "failed", Some("failed")), ("2", "done", None)];
    assert_eq!((attempts.len(), handlers.len()), (2, 2));
    for ((attempt, handler), (number, result, error)) in attempts.iter().zip(handlers).zip(expected) {
        assert_eq!((attempt.parent_span_id, &attempt.span_kind), (SpanId::INVALID, &SpanKind::Consumer));
        assert_eq!(links(attempt), [send.span_context.span_id()]);
        assert_eq!(handler.parent_span_id, attempt.span_context.span_id());
        let found = ["atomix.attempt", "atomix.result", "error.type"].map(|key| attribute(attempt, key));
        assert_eq!(found.each_ref().map(Option::as_deref), [Some(number), Some(result), error]);
        assert_eq!(matches!(attempt.status, Status::Error { .. }), error.is_some());
        for key in ["messaging.system", "messaging.destination.name", "messaging.message.id"] {
            assert_eq!(attribute(attempt, key).unwrap(), attribute(send, key).unwrap(), "{key}");
        }
        assert!(attribute(attempt, "atomix.waited_ms").is_some());
        assert!(!format!("{attempt:?}{send:?}").contains("private"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_way_to_submit_captures_the_callers_context() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (_cluster, _atomix, tasks) = start("/ways").await;
    let (txn, options) = (Transaction::new(), TaskOptions::new);
    // The futures are awaited outside the span.
    let (plain, keyed, batch) = info_span!("caller").in_scope(|| {
        tasks.within(&txn).submit("transaction");
        (
            tasks.submit("plain"),
            tasks.submit_with("keyed", options().key("k")),
            tasks.submit_all(["a", "b"].map(String::from)),
        )
    });
    tokio::try_join!(plain, keyed, batch).unwrap();
    txn.commit().await.unwrap();
    let handle = tasks.clone();
    let blocking = move || info_span!("caller").in_scope(|| handle.submit("blocking").join().unwrap());
    std::thread::spawn(blocking).join().unwrap();

    for _ in 0..6 {
        let task = tasks.take().await.unwrap();
        assert_eq!(Vec::from_iter(task.attempt().headers().map(|(name, _)| name)), ["traceparent"]);
        task.run(async { drop(info_span!("own loop")) }).await.unwrap();
        task.done().await.unwrap();
    }
    let id = |span: &SpanData| span.span_context.span_id();
    let (callers, sends, attempts) = (spans("caller"), spans("send /ways"), spans("process /ways"));
    assert_eq!((sends.len(), attempts.len()), (5, 6));
    for send in &sends {
        assert!(callers.iter().any(|caller| id(caller) == send.parent_span_id));
        let count = attribute(send, "messaging.batch.message_count").map_or(1, |it| it.parse().unwrap());
        assert_eq!(attempts.iter().filter(|attempt| links(attempt) == [id(send)]).count(), count);
    }
    assert!(spans("own loop").iter().map(|span| span.parent_span_id).eq(attempts.iter().map(id)));
}

#[tokio::test]
async fn automatic_headers_give_way_to_the_users_and_to_limits() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (_cluster, atomix, tasks) = start("/limits").await;
    let own = TaskOptions::new().header("Traceparent", "not valid");
    let full = TaskOptions::new().header("h", "x".repeat(HEADER_BYTES - 17));
    tasks.submit_all_with([(String::new(), own), (String::new(), full)]).await.unwrap();
    tasks.submit(&"x".repeat(atomix.session().await.unwrap().command_bytes() - 50)).await.unwrap();
    for expected in [&["Traceparent"][..], &["h"], &[]] {
        let task = tasks.take().await.unwrap();
        assert_eq!(Vec::from_iter(task.attempt().headers().map(|(name, _)| name)), expected);
        task.done().await.unwrap();
    }
    assert_eq!(Vec::from_iter(spans("process /limits").iter().map(|span| links(span).len())), [0; 3]);

    let txn = Transaction::new();
    for _ in 0..100 {
        tasks.within(&txn).submit(&"x".repeat(10_440));
    }
    txn.commit().await.unwrap();
    assert_eq!(tasks.counts().await.unwrap().due, 100);

    tasks.submit_with("", TaskOptions::new().key("k".repeat(2_000))).await.unwrap_err();
    assert_eq!(attribute(&spans("send /limits")[102], "error.type").unwrap(), "not_done");
}

#[tokio::test]
async fn schedules_and_gateways_capture_no_context() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (_cluster, atomix, tasks) = start("/untraced").await;
    let reception = Reception::from(&atomix);
    let guest = reception.builder(&Guest::Anonymous).unwrap().connect(reception.servers()).await.unwrap();
    let of_guest = guest.task_queue::<String>("/untraced", QueueSettings::default()).await.unwrap();
    let span = info_span!("start");
    span.in_scope(|| of_guest.submit("guest")).await.unwrap();
    assert!(tasks.list(TaskState::Waiting, None).await.unwrap()[0].headers.is_empty());
    of_guest.take().await.unwrap().done().await.unwrap();
    assert!(spans("process /untraced").is_empty());

    let schedule = span.in_scope(|| tasks.schedule("often", Schedule::every(Duration::from_secs(1)), "tick"));
    let task = tokio::select! {
        error = schedule.instrument(span) => panic!("{error:?}"),
        task = tasks.take() => task.unwrap(),
    };
    assert_eq!(task.attempt().headers().count(), 0);
    task.give_back().await.unwrap();
    until("the attempt is exported", || spans("process /untraced").len() == 1).await;
    assert!(spans("send /untraced").is_empty());
}
