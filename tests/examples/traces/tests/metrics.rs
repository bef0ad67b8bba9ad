//! Tests the metrics that reach a Prometheus recorder.

use std::future::pending;
use std::time::Duration;

use atomix::guests::{Guest, Reception};
use atomix::queue::Failure;
use atomix::{Atomix, Cluster, DistributedRateLimiter, QueueSettings, Rate, Revocation, Transaction};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::time::sleep;

use crate::{GUIDE, ONE_AT_A_TIME, until};

const SLOW: Duration = Duration::from_millis(100);

struct Metrics(PrometheusHandle);

impl Metrics {
    /// Returns the sum of a metric's series that have all of these labels.
    fn sum(&self, name: &str, labels: &[&str]) -> f64 {
        let text = self.0.render();
        let lines = text.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        let chosen = lines.filter(|line| labels.iter().all(|label| line.contains(&format!("\"{label}\""))));
        chosen.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }

    fn calls(&self, labels: &[&str]) -> f64 {
        self.sum("atomix_client_call_seconds_count", labels)
    }

    async fn reaches(&self, name: &str, labels: &[&str], value: f64) {
        until(&format!("{name} {labels:?} is {value}"), || self.sum(name, labels) == value).await;
    }
}

async fn check_calls(metrics: &Metrics, atomix: &Atomix) {
    let map = atomix.map::<String, String>("/private").await.unwrap();
    map.put("private", "private").await.unwrap();
    map.get("private").await.unwrap();
    let dropped = map.get("private");
    assert_eq!(metrics.sum("atomix_client_calls_in_flight", &[]), 1.0);
    drop(dropped);
    let txn = Transaction::new();
    map.within(&txn).put("private", "private");
    txn.commit().await.unwrap();
    assert_eq!(["done", "canceled"].map(|outcome| metrics.calls(&["map", outcome])), [2.0, 1.0]);
    assert_eq!(metrics.calls(&["transaction", "done"]), 1.0);
    assert_eq!(metrics.sum("atomix_client_calls_in_flight", &[]), 0.0);

    let reception = Reception::from(atomix);
    let guest = reception.builder(&Guest::Anonymous).unwrap().connect(reception.servers()).await.unwrap();
    guest.map::<String, String>("/private").await.unwrap().get("private").await.unwrap();
    assert_eq!(metrics.calls(&["map", "done"]), 2.0, "a gateway's calls aren't the application's");
    assert_eq!(metrics.sum("atomix_client_sessions", &[]), 1.0);

    atomix.delete("/private").await.unwrap();
    map.put("private", "private").await.unwrap_err();
    assert_eq!(metrics.calls(&["map", "not_done"]), 1.0);
}

async fn check_grants(metrics: &Metrics, cluster: &Cluster, atomix: &Atomix) {
    let lock = atomix.lock("/private/lock").await.unwrap();
    lock.lock().await.unwrap().unlock().await.unwrap();
    let other = cluster.client().await.unwrap();
    let guard = other.lock("/private/lock").await.unwrap().lock().await.unwrap();
    assert_eq!(metrics.sum("atomix_client_sessions", &["connected"]), 2.0);
    tokio::join!(guard.lost(), async { other.close().await.unwrap() });
    drop(guard);
    assert_eq!(metrics.sum("atomix_client_sessions", &[]), 1.0);
    assert_eq!(metrics.sum("atomix_client_grants_lost_total", &[]), 0.0, "releasing or closing is no loss");

    let guard = lock.lock().await.unwrap();
    atomix.revoke("/private/lock", Revocation::new()).await.unwrap();
    guard.lost().await;
    drop(guard);
    assert_eq!(metrics.sum("atomix_client_grants_lost_total", &["revoked"]), 1.0);
    assert_eq!(metrics.calls(&["lock", "canceled"]), 0.0);
}

async fn check_limiters(metrics: &Metrics, atomix: &Atomix) {
    let rate = Rate::per_hour(3);
    let (a, b) =
        (atomix.rate_limiter("/a", rate).await.unwrap(), atomix.rate_limiter("/b", rate).await.unwrap());
    a.acquire("private", 1).await.unwrap();
    for _ in 0..2 {
        _ = DistributedRateLimiter::try_acquire_all(&[(&a, "private", 1), (&b, "private", 3)]).await.unwrap();
        _ = b.try_acquire("private", 1).await.unwrap();
    }
    let reception = Reception::from(atomix);
    let guest = reception.builder(&Guest::Anonymous).unwrap().connect(reception.servers()).await.unwrap();
    guest.rate_limiter("/a", rate).await.unwrap().acquire("private", 1).await.unwrap();
    let counts = |name, path| ["permitted", "rejected"].map(|result| metrics.sum(name, &[path, result]));
    assert_eq!(counts("atomix_client_rate_limiter_calls_total", "/a"), [2.0, 0.0]);
    assert_eq!(counts("atomix_client_rate_limiter_calls_total", "/b"), [1.0, 3.0]);
    assert_eq!(counts("atomix_http_rate_limiter_calls_total", "/a"), [1.0, 0.0]);
}

async fn check_tasks(metrics: &Metrics, atomix: &Atomix) {
    let settings = QueueSettings::default().attempts(1).time_limit(10 * SLOW);
    let tasks = atomix.task_queue::<String>("/slow", settings).await.unwrap();
    tasks.submit_all(["slow", "fails", "postpones", "hangs"].map(String::from)).await.unwrap();
    let stop = metrics.reaches("atomix_worker_attempt_seconds_count", &["/slow"], 4.0);
    let worker = tasks.worker().run_until(stop, async |task, _| match &task[..] {
        "slow" => {
            sleep(SLOW).await;
            Ok(())
        }
        "fails" => Err(Failure::new("private")),
        "postpones" => Err(Failure::postpone(Duration::from_secs(3_600), "private")),
        _ => pending().await,
    });
    worker.await.unwrap();
    for result in ["done", "failed", "postponed", "lost"] {
        assert_eq!(metrics.sum("atomix_worker_attempt_seconds_count", &["/slow", result]), 1.0, "{result}");
    }
    assert!(metrics.sum("atomix_worker_attempt_seconds_sum", &["/slow", "done"]) >= SLOW.as_secs_f64());
    assert_eq!(metrics.sum("atomix_worker_wait_seconds_count", &["/slow"]), 4.0);
    assert!(metrics.sum("atomix_worker_wait_seconds_sum", &["/slow"]) >= SLOW.as_secs_f64());
    metrics.reaches("atomix_queue_dead_lettered_tasks_total", &["/slow"], 2.0).await;
    metrics.reaches("atomix_queue_failed_attempts_total", &["/slow"], 2.0).await;
    metrics.reaches("atomix_queue_completed_tasks_total", &["/slow"], 1.0).await;
}

#[tokio::test]
async fn a_recorder_that_is_installed_after_connecting_gets_all_metrics() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let mut cluster = Cluster::dev(1).await.unwrap();
    let atomix = cluster.client().await.unwrap();
    let metrics = Metrics(PrometheusBuilder::new().install_recorder().unwrap());
    metrics.reaches("atomix_client_sessions", &["connected"], 1.0).await;
    check_calls(&metrics, &atomix).await;
    check_grants(&metrics, &cluster, &atomix).await;
    check_limiters(&metrics, &atomix).await;
    check_tasks(&metrics, &atomix).await;
    cluster.kill(0).await.unwrap();
    metrics.reaches("atomix_client_sessions", &["suspended"], 1.0).await;

    let text = metrics.0.render();
    assert!(!text.contains("private"), "{text}");
    let reference = include_str!("../../../../docs/reference/metrics.md");
    let is_of_clients =
        |name: &&str| name.starts_with("atomix_client_") || name.starts_with("atomix_worker_");
    let described = text.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split(' ').next());
    let mut described = Vec::from_iter(described.filter(is_of_clients));
    let listed = reference.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let mut listed = Vec::from_iter(listed.filter(is_of_clients));
    described.sort_unstable();
    listed.sort_unstable();
    assert_eq!(described, listed);
    let words = GUIDE.split(|c: char| !c.is_alphanumeric() && c != '_');
    for name in words.filter(|word| word.starts_with("atomix_") && *word != "atomix_client") {
        assert!(text.contains(name), "the guide uses {name}");
    }
}
