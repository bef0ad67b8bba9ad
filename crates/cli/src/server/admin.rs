//! `/metrics`, `/live` and `/ready`. The admin address has a thread of its own, so it neither delays
//! consensus nor waits for callers of the API.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use atomix::{Replica, Status};
use atomix_http::Controls;
use atomix_http::server::{ConnectionLimits, Server};
use axum::Router;
use axum::http::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use axum::http::{Method, Response, StatusCode, Uri};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use crate::exit::{Result, failure};

/// The name of this module in the log, by which operators filter.
const LOG_TARGET: &str = "atomix_cli::admin";

/// The paths that tell whether a server runs, and whether it is ready.
pub(crate) const PROBES: [&str; 2] = ["/live", "/ready"];
/// Most connections. A further one replaces the oldest, so that silent connections can't keep a probe out.
const CONNECTIONS: usize = 64;
/// Longest time in which a caller takes no byte of a response.
const WRITE_TIME: Duration = Duration::from_secs(10);
/// Longest head of a request.
const REQUEST_BYTES: usize = 16 << 10;
/// Time after which the recorder sorts new samples into their buckets, and frees their memory.
const UPKEEP: Duration = Duration::from_secs(1);
/// Upper ends of the buckets of durations.
const SECONDS: &[f64] = &[
    1e-4, 2.5e-4, 5e-4, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1., 2.5, 5., 10., 30., 60.,
];

/// The metrics and the health of this process.
#[derive(Debug)]
pub(crate) struct Health {
    /// Not set if the program has its own recorder, or if no address serves metrics.
    metrics: OnceLock<PrometheusHandle>,
    /// Not set while the servers recover.
    servers: OnceLock<Servers>,
}

#[derive(Debug)]
enum Servers {
    Fixed(Vec<watch::Receiver<Status>>),
    /// Those of `atomix dev`, which the dashboard kills and restarts.
    Controlled(Controls),
}

/// The server at the admin address.
#[derive(Debug)]
pub(crate) struct Admin {
    pub(crate) address: SocketAddr,
    _server: Server,
}

impl Admin {
    /// Installs the recorder of metrics, and listens.
    pub(crate) fn start(address: &str, health: &Arc<Health>) -> Result<Self> {
        let listener = TcpListener::bind(address)
            .map_err(|error| failure!("can't listen at {address}: {error}; choose another --admin"))?;
        health.record().map_err(|error| {
            failure!("can't record metrics: {error}; a program with its own recorder can't use --admin")
        })?;
        let mut limits = ConnectionLimits::default();
        limits.connections = CONNECTIONS;
        limits.head_bytes = REQUEST_BYTES;
        limits.idle_time = Duration::ZERO;
        limits.write_time = WRITE_TIME;
        let health = health.clone();
        let answer = async move |method: Method, uri: Uri| health.answer(&method, uri.path());
        let builder = Server::builder(listener).name("admin").limits(limits);
        // Here, a request for metrics gives way to a new connection too. So slow readers keep no scrape out.
        let builder = builder.probe("/metrics");
        let builder = PROBES.into_iter().fold(builder, |builder, path| builder.probe(path));
        let _entered = threads("atomix-admin", 1)?.enter();
        let server = builder.start(Router::new().fallback(answer))?;
        tracing::info!(target: LOG_TARGET, admin = %server.address(), "serving /metrics, /live and /ready");
        Ok(Admin { address: server.address(), _server: server })
    }
}

/// Starts threads that run until the process ends.
pub(crate) fn threads(name: &str, count: usize) -> io::Result<&'static Runtime> {
    let runtime = Builder::new_multi_thread().worker_threads(count).thread_name(name).enable_all().build()?;
    Ok(Box::leak(Box::new(runtime)))
}

impl Health {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Health { metrics: OnceLock::new(), servers: OnceLock::new() })
    }

    /// Installs the recorder of metrics, once. Metrics that were registered earlier are not recorded.
    pub(crate) fn record(&self) -> io::Result<()> {
        if self.metrics.get().is_some() {
            return Ok(());
        }
        let metrics = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), SECONDS)
            .and_then(PrometheusBuilder::install_recorder)
            .map_err(io::Error::other)?;
        let metrics = self.metrics.get_or_init(|| metrics).clone();
        let upkeep = move || {
            loop {
                thread::sleep(UPKEEP);
                metrics.run_upkeep();
            }
        };
        thread::Builder::new().name("atomix-metrics".into()).spawn(upkeep).map(drop)
    }

    /// From now on, the process is ready while one of these servers is.
    pub(crate) fn watch<'a>(&self, replicas: impl IntoIterator<Item = &'a Replica>) {
        self.servers.get_or_init(|| Servers::Fixed(replicas.into_iter().map(Replica::statuses).collect()));
    }

    /// From now on, the process is ready while one of the servers that clients can reach is.
    pub(crate) fn watch_controlled(&self, controls: Controls) {
        self.servers.get_or_init(|| Servers::Controlled(controls));
    }

    pub(crate) fn answer(&self, method: &Method, path: &str) -> Response<String> {
        let (status, text) = match path {
            _ if ![Method::GET, Method::HEAD].contains(method) => {
                (StatusCode::METHOD_NOT_ALLOWED, "use GET\n".into())
            }
            "/metrics" => match self.metrics.get() {
                Some(metrics) => (StatusCode::OK, metrics.render()),
                None => (StatusCode::NOT_FOUND, "this program has its own recorder of metrics\n".into()),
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
        let servers = match self.servers.get() {
            None => return Some("the server recovers its data".into()),
            Some(Servers::Fixed(servers)) => servers,
            Some(Servers::Controlled(controls)) => &controls.statuses(),
        };
        let reason = |server: &watch::Receiver<Status>| match &*server.borrow() {
            status if status.is_ready() => None,
            status if status.notice.is_empty() => Some("no leader is known".into()),
            status => Some(status.notice.clone()),
        };
        let mut reasons = servers.iter().map(reason).collect::<Option<Vec<_>>>()?;
        Some(reasons.pop().unwrap_or_else(|| "no server runs".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_live_but_not_ready_while_it_recovers() {
        let health = Health::new();
        assert_eq!(health.answer(&Method::GET, "/live").status(), 200);
        let ready = health.answer(&Method::GET, "/ready");
        assert!(ready.status() == 503 && ready.body().contains("recovers"), "{ready:?}");
    }

    #[tokio::test]
    async fn a_server_that_has_ended_is_not_ready_and_says_why() {
        let mut cluster = atomix::Cluster::dev(1).await.unwrap();
        let health = Health::new();
        health.watch(cluster.replica(0));
        while health.answer(&Method::GET, "/ready").status() != 200 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        cluster.kill(0).await.unwrap();
        let ready = health.answer(&Method::GET, "/ready");
        assert_eq!((ready.status().as_u16(), &**ready.body()), (503, "not ready: stopped: shut down\n"));

        let health = Health::new();
        health.watch_controlled(Controls::new(cluster));
        assert_eq!(health.answer(&Method::GET, "/ready").body(), "not ready: no server runs\n");
    }
}
