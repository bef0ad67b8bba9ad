//! The admin address: `/metrics`, `/live` and `/ready` over HTTP. It has a thread of its own, so it never
//! delays consensus.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{future, io, thread};

use atomix::{Replica, Status};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{interval, sleep, timeout};

use crate::exit::{Result, failure};

/// The name of this module in the log, by which operators filter.
const LOG_TARGET: &str = "atomix_cli::admin";

/// Most connections. A further one replaces the oldest, so that silent connections can't keep a probe out.
const CONNECTIONS: usize = 64;
/// Longest life of a connection, which carries one request.
const CONNECTION_TIME: Duration = Duration::from_secs(10);
/// Longest head of a request.
const REQUEST_BYTES: usize = 16 << 10;
/// Time after which the recorder sorts new samples into their buckets, and frees their memory.
const UPKEEP: Duration = Duration::from_secs(1);
/// Time between two attempts to accept a connection, for example without a free file descriptor.
const PAUSE: Duration = Duration::from_millis(100);
/// Upper ends of the buckets of durations.
const SECONDS: &[f64] = &[
    1e-4, 2.5e-4, 5e-4, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1., 2.5, 5., 10., 30., 60.,
];

/// The HTTP server of this process. It runs until the process ends.
#[derive(Debug)]
pub(crate) struct Admin {
    pub(crate) address: SocketAddr,
    metrics: PrometheusHandle,
    /// Not set while the servers recover.
    servers: OnceLock<Vec<watch::Receiver<Status>>>,
}

impl Admin {
    /// Installs the recorder of metrics, and listens. Metrics that were registered earlier are not recorded.
    pub(crate) fn start(address: &str) -> Result<Arc<Self>> {
        let listener = std::net::TcpListener::bind(address)
            .map_err(|error| failure!("can't listen at {address}: {error}; choose another --admin"))?;
        listener.set_nonblocking(true)?;
        let metrics = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), SECONDS)
            .and_then(PrometheusBuilder::install_recorder)
            .map_err(|error| {
                failure!("can't record metrics: {error}; a program with its own recorder can't use --admin")
            })?;
        let admin = Arc::new(Admin { address: listener.local_addr()?, metrics, servers: OnceLock::new() });
        let serving = admin.clone().serve(listener);
        thread::Builder::new().name("atomix-admin".into()).spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let Err(error) = runtime.and_then(|runtime| runtime.block_on(serving));
            tracing::error!(target: LOG_TARGET, "the admin address does not answer: {error}; restart the server");
        })?;
        tracing::info!(target: LOG_TARGET, admin = %admin.address, "serving /metrics, /live and /ready");
        Ok(admin)
    }

    /// From now on, the process is ready while one of these servers is.
    pub(crate) fn watch<'a>(&self, replicas: impl IntoIterator<Item = &'a Replica>) {
        self.servers.get_or_init(|| replicas.into_iter().map(Replica::statuses).collect());
    }

    async fn serve(self: Arc<Self>, listener: std::net::TcpListener) -> io::Result<Infallible> {
        let listener = TcpListener::from_std(listener)?;
        let mut upkeep = interval(UPKEEP);
        let mut open = VecDeque::<JoinHandle<()>>::new();
        loop {
            tokio::select! {
                _ = upkeep.tick() => self.metrics.run_upkeep(),
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => open.push_back(tokio::spawn(self.clone().converse(stream))),
                    Err(_) => sleep(PAUSE).await,
                },
            }
            open.retain(|connection| !connection.is_finished());
            if open.len() > CONNECTIONS
                && let Some(oldest) = open.pop_front()
            {
                oldest.abort();
                let _ = oldest.await;
            }
        }
    }

    async fn converse(self: Arc<Self>, stream: TcpStream) {
        let service = service_fn(|request| {
            future::ready(Ok::<_, Infallible>(self.answer(request.method(), request.uri().path())))
        });
        let mut http = http1::Builder::new();
        http.keep_alive(false).half_close(true).max_buf_size(REQUEST_BYTES);
        // A failed request concerns only its sender.
        let _ = timeout(CONNECTION_TIME, http.serve_connection(TokioIo::new(stream), service)).await;
    }

    fn answer(&self, method: &Method, path: &str) -> Response<String> {
        let (status, text) = match path {
            _ if ![Method::GET, Method::HEAD].contains(method) => {
                (StatusCode::METHOD_NOT_ALLOWED, "use GET\n".into())
            }
            "/metrics" => (StatusCode::OK, self.metrics.render()),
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
        let Some(servers) = self.servers.get() else { return Some("the server recovers its data".into()) };
        let reason = |server: &watch::Receiver<Status>| match &*server.borrow() {
            _ if server.has_changed().is_err() => Some("the server has stopped".into()),
            status if status.is_ready() => None,
            status if status.notice.is_empty() => Some("no leader is known".into()),
            status => Some(status.notice.clone()),
        };
        servers.iter().map(reason).collect::<Option<Vec<_>>>()?.pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_live_but_not_ready_while_it_recovers() {
        let metrics = PrometheusBuilder::new().build_recorder().handle();
        let admin = Admin { address: ([127, 0, 0, 1], 0).into(), metrics, servers: OnceLock::new() };
        assert_eq!(admin.answer(&Method::GET, "/live").status(), 200);
        let ready = admin.answer(&Method::GET, "/ready");
        assert!(ready.status() == 503 && ready.body().contains("recovers"), "{ready:?}");
    }
}
