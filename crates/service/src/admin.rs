//! Serves health checks and metrics on the `admin` address.
//!
//! This HTTP server has a dedicated thread, so it doesn't delay consensus, and a busy HTTP API doesn't delay
//! health checks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use atomix_http::server::{ConnectionLimits, Server};
use axum::Router;
use axum::http::{Method, Uri};
use tokio::runtime::{Builder, Runtime};

use crate::ServiceError;
use crate::error::Result;
use crate::health::{Health, PROBES};
use crate::http::bind_flag;

/// The log target for this module. It differs from the module path, but operators' log filters depend on it.
const LOG_TARGET: &str = "atomix_cli::admin";

/// The maximum number of connections. At the limit, a new connection replaces the one that has been idle the
/// longest, so idle connections can't block a health check.
const CONNECTIONS: usize = 64;
/// How long to wait for a caller that has stopped reading a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a request line and its headers.
const REQUEST_BYTES: usize = 16 << 10;

/// The HTTP server that serves health checks and metrics on the `admin` address.
#[derive(Debug)]
pub struct Admin {
    /// The address that the server listens on.
    pub address: SocketAddr,
    _server: Server,
}

impl Admin {
    /// Installs the metrics recorder and starts listening on `address`.
    pub fn start(address: &str, health: &Arc<Health>) -> Result<Self> {
        let listener = bind_flag("--admin", address)?;
        Health::record().map_err(|error| {
            ServiceError::System(format!(
                "can't record metrics: {error}; an application that installs its own metrics recorder can't \
                 use --admin"
            ))
        })?;
        let mut limits = ConnectionLimits::default();
        limits.connections = CONNECTIONS;
        limits.head_bytes = REQUEST_BYTES;
        limits.idle_time = Duration::ZERO;
        limits.write_time = WRITE_TIMEOUT;
        let health = health.clone();
        let answer = async move |method: Method, uri: Uri| health.answer(&method, uri.path());
        let builder = Server::builder(listener).name("admin").limits(limits);
        // Treat `/metrics` like a health check, so that a new connection can evict one that is still
        // receiving its response. This prevents slow readers from blocking a scrape.
        let builder = builder.probe("/metrics");
        let builder = PROBES.into_iter().fold(builder, |builder, path| builder.probe(path));
        let _entered = threads("atomix-admin", 1)?.enter();
        let server = builder.start(Router::new().fallback(answer))?;
        tracing::info!(target: LOG_TARGET, admin = %server.address(), "serving /metrics, /live and /ready");
        Ok(Admin { address: server.address(), _server: server })
    }
}

/// Starts a runtime with `count` threads, and leaks it so that it runs until the process exits.
pub(crate) fn threads(name: &str, count: usize) -> io::Result<&'static Runtime> {
    let runtime = Builder::new_multi_thread().worker_threads(count).thread_name(name).enable_all().build()?;
    Ok(Box::leak(Box::new(runtime)))
}
