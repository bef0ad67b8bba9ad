//! Responds to requests for `/metrics`, `/live` and `/ready`.
//!
//! `/ready` follows [`Status::is_ready`] with two exceptions, so that a load balancer never removes every
//! server while the cluster can still serve. A server that was started with seeds passes during an election,
//! for at most five maximum election timeouts, as long as it can reach a majority. A server with a full disk
//! passes once full disks make the whole cluster reject writes, so that clients can still renew their
//! sessions and delete data.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use atomix::{Replica, ServerId, Status};
use atomix_http::Controls;
use axum::http::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use axum::http::{Method, Response, StatusCode};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::sync::watch;

use crate::full_disks::{self, FullVoters, is_cluster_full};

/// The paths of the liveness and readiness checks.
pub(crate) const PROBES: [&str; 2] = ["/live", "/ready"];
/// How often the recorder moves new histogram samples into their buckets, which frees the samples' memory.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The upper bounds of the histogram buckets for durations, in seconds.
const SECONDS: &[f64] = &[
    1e-4, 2.5e-4, 5e-4, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1., 2.5, 5., 10., 30., 60.,
];
/// The buckets for the run times and queueing times of tasks, which can be as long as a day.
const TASK_SECONDS: &[f64] =
    &[0.005, 0.025, 0.1, 0.25, 0.5, 1., 2.5, 5., 10., 30., 60., 120., 300., 900., 3600., 14_400., 86_400.];

/// The process's metrics recorder, once `Health::record` has installed it. Remains unset if the application
/// installed its own recorder first.
static METRICS: OnceLock<PrometheusHandle> = OnceLock::new();

/// Tracks whether this process is ready, and responds to health checks and requests for metrics.
#[derive(Debug, Default)]
pub struct Health {
    /// The servers that determine readiness. Unset while they are loading their data.
    servers: OnceLock<Servers>,
    is_stopping: watch::Sender<bool>,
}

#[derive(Debug)]
enum Servers {
    Single(watch::Receiver<Status>, FullVoters),
    /// The servers of `atomix dev`, which the dashboard can kill and restart.
    Controlled(Controls),
}

impl Health {
    /// Creates the health state for a process that is still loading its data, and therefore isn't ready yet.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Marks the process as stopping. It then reports that it isn't ready, so that load balancers stop
    /// sending it requests.
    pub(crate) fn note_stop(&self) {
        self.is_stopping.send_replace(true);
    }

    pub(crate) async fn stop_noted(&self) {
        _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// Installs the metrics recorder, unless this function already did so.
    ///
    /// Metrics that were registered before the recorder was installed aren't recorded.
    pub fn record() -> io::Result<()> {
        if METRICS.get().is_some() {
            return Ok(());
        }
        let metrics = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), SECONDS)
            .and_then(|it| it.set_buckets_for_metric(Matcher::Prefix("atomix_worker_".into()), TASK_SECONDS))
            .and_then(PrometheusBuilder::install_recorder)
            .map_err(io::Error::other)?;
        Replica::queue_export().enable();
        let metrics = METRICS.get_or_init(|| metrics).clone();
        let upkeep = move || {
            loop {
                thread::sleep(UPKEEP_INTERVAL);
                metrics.run_upkeep();
            }
        };
        thread::Builder::new().name("atomix-metrics".into()).spawn(upkeep).map(drop)
    }

    /// Makes the readiness check follow `replica`.
    pub(crate) fn watch(&self, replica: &Replica) {
        self.servers.get_or_init(|| Servers::Single(replica.statuses(), full_disks::follow(replica)));
    }

    /// Makes the readiness check follow the servers in `controls`. The process is ready whenever at least one
    /// of them is both ready and reachable by clients.
    pub fn watch_controlled(&self, controls: Controls) {
        self.servers.get_or_init(|| Servers::Controlled(controls));
    }

    pub(crate) fn answer(&self, method: &Method, path: &str) -> Response<String> {
        let (status, text) = match path {
            _ if ![Method::GET, Method::HEAD].contains(method) => {
                (StatusCode::METHOD_NOT_ALLOWED, "use GET\n".into())
            }
            "/metrics" => match METRICS.get() {
                Some(metrics) => (StatusCode::OK, metrics.render() + &queue_gauges()),
                None => (StatusCode::NOT_FOUND, "this application uses its own metrics recorder\n".into()),
            },
            "/live" => (StatusCode::OK, "live\n".into()),
            "/ready" => match self.why_not_ready() {
                Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
                None => (StatusCode::OK, "ready\n".into()),
            },
            _ => (StatusCode::NOT_FOUND, "use /metrics, /live or /ready\n".into()),
        };
        let mut response = Response::new(text);
        *response.status_mut() = status;
        let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8"), (ALLOW, "GET, HEAD")];
        response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
        response
    }

    fn why_not_ready(&self) -> Option<String> {
        let (servers, full_voters) = match self.servers.get() {
            None => return Some("the server is recovering its data".into()),
            Some(Servers::Single(server, full_voters)) => {
                (vec![server.clone()], full_voters.borrow().clone())
            }
            // The process is ready if its leader is, so the other servers' disks don't matter.
            Some(Servers::Controlled(controls)) => (controls.statuses(), BTreeSet::new()),
        };
        let reason = |server: &watch::Receiver<Status>| obstacle(&server.borrow(), &full_voters);
        let Some(mut reasons) = servers.iter().map(reason).collect::<Option<Vec<_>>>() else {
            return self.is_stopping.borrow().then(|| "the server is stopping".into());
        };
        Some(reasons.pop().unwrap_or_else(|| "no server is running".into()))
    }
}

/// Renders the gauges of the task queues that exist now. A recorder never forgets a series, so each scrape uses
/// a new one.
fn queue_gauges() -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    Replica::queue_export().record_into(&recorder);
    recorder.handle().render()
}

/// Returns why a server isn't ready, or `None` if it is.
fn obstacle(status: &Status, full_voters: &BTreeSet<ServerId>) -> Option<String> {
    let full = status.full && !is_cluster_full(status, full_voters);
    if (Status { full, ..status.clone() }).passes_probe() {
        return None;
    }
    let notice = if status.notice.is_empty() { "no leader is known" } else { status.notice.as_str() };
    // Advertising a wildcard address works if all servers are on one machine, so we only mention it as a
    // possible cause when the server isn't ready.
    Some(match wildcard_advice(status.address.as_str()) {
        Some(advice) => format!("{notice}; {advice}"),
        None => notice.into(),
    })
}

/// Returns a message that explains the problem and its fix if `advertised` is a wildcard address such as
/// `0.0.0.0`.
pub(crate) fn wildcard_advice(advertised: &str) -> Option<String> {
    let address: SocketAddr = advertised.parse().ok()?;
    address.ip().to_canonical().is_unspecified().then(|| {
        format!(
            "other machines can't reach this server at {advertised}: set `advertise` (ATOMIX_ADVERTISE) to this machine's address, as HOST:{}",
            address.port()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_live_but_not_ready_while_it_recovers() {
        let health = Health::new();
        assert_eq!(health.answer(&Method::GET, "/live").status(), 200);
        let ready = health.answer(&Method::GET, "/ready");
        assert!(ready.status() == 503 && ready.body().contains("is recovering"), "{ready:?}");
    }

    #[test]
    fn a_server_that_waits_and_advertises_a_wildcard_names_the_setting() {
        for (address, is_wildcard) in
            [("0.0.0.0:8701", true), ("[::]:8701", true), ("127.0.0.1:8701", false), ("shop-0:8701", false)]
        {
            let waiting = Status { address: address.into(), ..Status::default() };
            let reason = obstacle(&waiting, &BTreeSet::new()).unwrap();
            assert!(reason.starts_with("no leader is known"), "{reason}");
            assert_eq!(reason.contains("ATOMIX_ADVERTISE"), is_wildcard, "{reason}");
            assert_eq!(obstacle(&Status { leader: Some(ServerId(1)), ..waiting }, &BTreeSet::new()), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_server_is_ready_only_if_the_cluster_is_full_and_nothing_else_is_wrong() {
        let cluster = atomix::Cluster::dev(3).await.unwrap();
        let mut statuses = cluster.replica(0).unwrap().statuses();
        let healthy = statuses.wait_for(|it| it.is_ready() && it.members.len() == 3).await.unwrap().clone();
        let others = healthy.members.iter().map(|member| member.id).filter(|id| Some(*id) != healthy.server);
        let others = Vec::from_iter(others);
        for (role, notice, full_others, is_ready) in [
            ("follower", "", 0, false),
            ("follower", "", 1, true),
            ("follower", "", 2, true),
            ("leader", "", 0, true),
            ("follower", Status::CATCHING_UP, 2, false),
            ("leader", Status::DISK_HANGS, 2, false),
        ] {
            let status = Status { full: true, role: role.into(), notice: notice.into(), ..healthy.clone() };
            let reason = obstacle(&status, &others[..full_others].iter().copied().collect());
            assert_eq!(reason.is_none(), is_ready, "{role}, {notice:?}, {full_others} others");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_has_ended_is_not_ready_and_says_why() {
        let mut cluster = atomix::Cluster::dev(1).await.unwrap();
        let health = Health::new();
        health.watch(cluster.replica(0).unwrap());
        while health.answer(&Method::GET, "/ready").status() != 200 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        cluster.kill(0).await.unwrap();
        let ready = health.answer(&Method::GET, "/ready");
        assert_eq!((ready.status().as_u16(), &**ready.body()), (503, "not ready: stopped: shut down\n"));

        let health = Health::new();
        health.watch_controlled(Controls::new(cluster));
        assert_eq!(health.answer(&Method::GET, "/ready").body(), "not ready: no server is running\n");
    }
}
