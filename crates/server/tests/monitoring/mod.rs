//! Tests a running server's metrics and tracing spans, and checks that the documentation matches the metrics.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use atomix_client::{Client, ClientOptions};
use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use tracing::Level;

use super::*;

/// Keeps the values of counters and gauges, and the number of samples of histograms.
#[derive(Default)]
pub(super) struct Recorded {
    values: RefCell<Vec<(Key, Arc<AtomicU64>)>>,
    help: RefCell<BTreeMap<String, String>>,
}

struct Samples(Arc<AtomicU64>);

impl HistogramFn for Samples {
    fn record(&self, _: f64) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Recorded {
    fn add(&self, key: &Key) -> Arc<AtomicU64> {
        let value = Arc::<AtomicU64>::default();
        self.values.borrow_mut().push((key.clone(), value.clone()));
        value
    }

    fn count(&self, name: &'static str, server: &'static str) -> u64 {
        let wanted = Key::from_parts(name, &[("server", server)]);
        let values = self.values.borrow();
        values.iter().find(|(key, _)| *key == wanted).expect(name).1.load(Ordering::Relaxed)
    }

    pub(super) fn gauge(&self, name: &'static str, server: &'static str) -> f64 {
        f64::from_bits(self.count(name, server))
    }
}

impl Recorder for Recorded {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.help.borrow_mut().insert(name.as_str().into(), help.to_string());
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe_counter(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe_counter(name, unit, help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.add(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.add(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::new(Samples(self.add(key))))
    }
}

fn document(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../../docs/operations/{name}", env!("CARGO_MANIFEST_DIR")))
        .expect(name)
}

fn metrics_in(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| word.starts_with("atomix_"))
}

pub(super) async fn connect(network: &MemoryNetwork) -> Client {
    within(Client::connect(ClientOptions::new(["here"]), Arc::new(network.clone()))).await.expect("a session")
}

#[tokio::test]
async fn the_documents_name_the_metrics_of_a_running_server() {
    let recorded = Recorded::default();
    let _installed = metrics::set_default_local_recorder(&recorded);
    let server = start(&MemoryNetwork::new(), &MemoryStorage::new(), alone()).await.expect("it starts");
    within(server.ready()).await.expect("it leads");

    let values = recorded.values.borrow();
    let manual = document("../reference/metrics.md");
    let registered: BTreeSet<_> = values.iter().map(|(key, _)| key.name()).collect();
    // The tests of the command line check the metrics of HTTP, and `example-traces` checks those of clients.
    let rows = manual.lines().filter(|line| {
        let name = line.strip_prefix("| `atomix_");
        name.is_some_and(|name| {
            !["http_", "etcd_", "client_", "worker_"].iter().any(|other| name.starts_with(other))
        })
    });
    let listed: BTreeSet<_> = rows.filter_map(|row| metrics_in(row).next()).collect();
    let differing: Vec<_> = listed.symmetric_difference(&registered).copied().collect();
    // This server has no TLS, no backup, no other member, no data directory, and a state machine without sizes.
    assert_eq!(
        differing,
        [
            "atomix_backup_age_seconds",
            "atomix_certificate_expiry_seconds",
            "atomix_certificate_rejected",
            "atomix_copy_differences_total",
            "atomix_data_directory_bytes",
            "atomix_disk_free_bytes",
            "atomix_disk_headroom_bytes",
            "atomix_disk_total_bytes",
            "atomix_journal_bytes",
            "atomix_journal_items",
            "atomix_journal_reader_lag_items",
            "atomix_journal_reader_lag_seconds",
            "atomix_journal_reader_missed",
            "atomix_queue_canceled_tasks_total",
            "atomix_queue_completed_tasks_total",
            "atomix_queue_dead_lettered_tasks_total",
            "atomix_queue_dead_tasks",
            "atomix_queue_failed_attempts_total",
            "atomix_queue_oldest_task_seconds",
            "atomix_queue_running_tasks",
            "atomix_queue_waiting_tasks",
            "atomix_state_bytes",
            "atomix_state_memory_bytes",
            "atomix_state_memory_default_quota_bytes",
            "atomix_state_memory_quota_bytes",
            "atomix_state_quota_bytes",
            "atomix_tls_certificate_expiry_timestamp_seconds",
            "atomix_tls_handshake_failures_total"
        ]
    );
    for name in registered {
        assert_ne!(recorded.help.borrow()[name], "", "describe {name} in meters.rs");
    }
    for file in ["deploy/grafana.json", "deploy/alerts.yml"] {
        let text = document(file).replace("_seconds_bucket", "_seconds");
        assert!(metrics_in(&text).count() > 5, "{file} uses metrics");
        for name in metrics_in(&text) {
            assert!(manual.contains(&format!("| `{name}` |")), "{file} uses {name}");
        }
    }
}

#[tokio::test]
async fn metrics_follow_each_server_of_a_process() {
    let network = MemoryNetwork::new();
    let recorded = Recorded::default();
    let mut options = alone();
    let _installed = metrics::set_default_local_recorder(&recorded);
    options.snapshot_log_bytes = 1000;
    let server = start(&network, &MemoryStorage::new(), options).await.expect("it starts");
    let options = ServerOptions::new("forming", ["forming", "absent"]);
    let forming = start(&network, &MemoryStorage::new(), options).await.expect("it starts");
    let client = connect(&network).await;
    within(client.session().submit(vec![0; 2000].into(), &mut |_| ())).await.expect("applied");
    within(server.statuses().wait_for(|status| status.counters.snapshots_taken > 0)).await.expect("it runs");

    for name in ["atomix_commands_applied_total", "atomix_leader_changes_total"] {
        assert_eq!((recorded.count(name, "here"), recorded.count(name, "forming")), (1, 0), "{name}");
    }
    for name in ["atomix_disk_sync_seconds", "atomix_turn_seconds", "atomix_snapshot_seconds"] {
        assert!(recorded.count(name, "here") > 0, "{name}");
    }
    assert_eq!(
        (recorded.gauge("atomix_ready", "here"), recorded.gauge("atomix_ready", "forming")),
        (1.0, 0.0)
    );

    // A new server closes all connections until its identity is durable.
    let counters = within(async {
        loop {
            let asked = atomix_client::counters(
                Arc::new(network.clone()),
                forming.address(),
                Duration::from_secs(20),
            );
            match asked.await {
                Ok(counters) => break BTreeMap::from_iter(counters),
                Err(_) => tokio::task::yield_now().await,
            }
        }
    });
    let counters = counters.await;
    assert!(counters.contains_key("leader_changes_total") && counters.contains_key("sent_bytes_total"));
    let answer_is_counted = |_: &_| recorded.count("atomix_sent_bytes_total", "forming") > 0;
    within(forming.statuses().wait_for(answer_is_counted)).await.expect("it runs");

    within(server.shutdown()).await.expect("it had not failed");
    assert_eq!(recorded.gauge("atomix_is_leader", "here"), 0.0);
}

thread_local!(static LOG: RefCell<Vec<u8>> = RefCell::default());

/// Keeps the log lines of each thread, and so of each test, apart.
struct ThreadLog;

impl io::Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn spans_follow_a_command_from_the_client_to_the_log_and_back() {
    // The subscriber is global, because `tracing` remembers for all threads whether a span is enabled.
    let format = tracing_subscriber::fmt().without_time().with_level(false).with_ansi(false);
    format.with_max_level(Level::TRACE).with_writer(|| ThreadLog).init();
    let network = MemoryNetwork::new();
    let mut options = alone();
    options.command_bytes = 10;
    let _server = start(&network, &MemoryStorage::new(), options).await.expect("it starts");
    let session = connect(&network).await.session();
    let submit = |body: &'static str| {
        tracing::info_span!("caller").in_scope(|| session.submit(body.into(), &mut |_| ()))
    };
    let index = within(submit("secret")).await.expect("applied").index.0;
    within(submit("a long secret")).await.expect_err("too large");

    let log = String::from_utf8(LOG.take()).expect("text");
    let lines: Vec<_> =
        log.lines().filter_map(|line| line.trim().split_once(": atomix::command: ")).collect();
    let expected = [
        ("caller:submit", 1, "submitted bytes=6".into()),
        ("serve", 1, "received bytes=6".into()),
        ("serve", 1, format!("logged index={index} ")),
        ("serve", 1, format!("durable index={index}")),
        ("serve", 1, format!("replied index={index} outcome=Applied")),
        ("caller:submit", 1, format!("completed index={index}")),
        ("caller:submit", 2, "submitted bytes=13".into()),
        ("serve", 2, "received bytes=13".into()),
        ("serve", 2, "refused reason=TooLarge".into()),
        ("caller:submit", 2, "failed error=not done: too large".into()),
    ];
    assert_eq!(lines.len(), expected.len(), "{log}");
    for ((span, event), (name, sequence, begins)) in lines.into_iter().zip(expected) {
        assert_eq!(span, format!("{name}{{session={} sequence={sequence}}}", session.id().0), "{log}");
        assert!(event.starts_with(&begins), "{log}");
    }
    assert!(!log.contains("secret"), "{log}");
}
