//! Serves the HTTP API and the dashboard on the `http` address. This HTTP server has dedicated threads, so
//! that requests don't hold up the consensus thread.

use std::net::TcpListener;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::thread;

use atomix::tls::{TlsFiles, TlsTransport};
use atomix::{Credentials, Replica, Transport};
use atomix_http::Gateway;
use atomix_http::server::{ConnectionLimits, Https, Server, unavailable};
use atomix_transport_tcp::warn_of_loopback_name;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use tokio::runtime::Runtime;
use tower_service::Service;

use crate::ServiceError;
use crate::admin::threads;
use crate::error::{Result, invalid};
use crate::health::{Health, PROBES};

/// The log target for this module. It differs from the module path, but operators' log filters depend on it.
pub(crate) const LOG_TARGET: &str = "atomix_cli::http";

/// The maximum number of request threads. Below this limit, there is one thread for every two cores.
const THREADS: usize = 8;

/// The paths of an HTTPS certificate and its private key.
pub(crate) type Identity = (PathBuf, PathBuf);

/// The TLS certificates that the `http` address uses to serve HTTPS.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// A TLS transport that reads the cluster's certificate files. We can't use the server's own transport,
    /// because that doesn't exist until the server has loaded its data.
    cluster: Option<TlsTransport>,
    https: Https,
}

impl Certificates {
    /// Reads and validates the certificate files. Returns `None` if the address serves plain HTTP.
    pub(crate) fn open(cluster: Option<TlsFiles>, identity: Option<Identity>) -> Result<Option<Self>> {
        let inner = plain_transport()?;
        let cluster = cluster.map(|files| TlsTransport::new(inner, files)).transpose().map_err(usage)?;
        let https = match (&cluster, identity) {
            (cluster, Some((certificate, key))) => {
                Https::with_certificate(cluster.as_ref(), certificate, key)
            }
            (Some(cluster), None) => Https::new(cluster),
            (None, None) => return Ok(None),
        };
        Ok(Some(Certificates { https: https.map_err(usage)?, cluster }))
    }

    /// Switches to the given certificate files for new connections. This method blocks while it reads them.
    pub fn replace(&self, cluster: Option<TlsFiles>, identity: Option<Identity>) -> Result {
        if let Some((transport, files)) = self.cluster.as_ref().zip(cluster) {
            transport.replace(files).map_err(usage)?;
        }
        identity.map_or(Ok(()), |(certificate, key)| {
            self.https.replace_certificate(certificate, key).map_err(usage)
        })
    }
}

/// Returns a TCP transport without TLS.
pub(crate) fn plain_transport() -> Result<Arc<dyn Transport>> {
    Ok(Credentials::new().transport()?)
}

fn usage(error: atomix::tls::TlsError) -> ServiceError {
    invalid!("{error}")
}

/// The server for the HTTP API and the dashboard. It only responds to health checks until you give it a
/// gateway.
#[derive(Debug)]
pub struct Http {
    server: Server,
    site: &'static Site,
}

/// The health state and the API that the `http` address serves.
///
/// This value is deliberately leaked, so that stopping the HTTP server doesn't close the callers' sessions.
/// That would release their locks while the callers still consider them valid.
#[derive(Debug)]
struct Site {
    health: Arc<Health>,
    api: OnceLock<(Gateway, Router)>,
}

/// Binds a listener to the `--http` address.
pub fn bind(address: &str) -> Result<TcpListener> {
    bind_flag("--http", address)
}

/// Binds a listener to the address that `flag` specifies, and warns if its host name resolves to loopback.
pub fn bind_flag(flag: &str, address: &str) -> Result<TcpListener> {
    let listener = TcpListener::bind(address).map_err(|error| {
        ServiceError::System(format!("can't listen at {address}: {error}; choose another {flag}"))
    })?;
    warn_of_loopback_name(address, listener.local_addr()?);
    Ok(listener)
}

/// Starts a dedicated runtime for handling the requests of one listener.
pub fn request_threads(name: &str) -> Result<&'static Runtime> {
    let processors = thread::available_parallelism().map_or(1, NonZero::get);
    Ok(threads(name, (processors / 2).clamp(1, THREADS))?)
}

impl Http {
    /// Starts serving on `listener`. Initially, the server only responds to health checks.
    pub fn start(
        listener: TcpListener,
        certificates: Option<&Certificates>,
        health: &Arc<Health>,
    ) -> Result<Self> {
        let site: &Site = Box::leak(Box::new(Site { health: health.clone(), api: OnceLock::new() }));
        let builder = PROBES.into_iter().fold(Server::builder(listener), |builder, path| builder.probe(path));
        let builder = certificates.into_iter().fold(builder, |builder, own| builder.https(own.https.clone()));
        let _entered = request_threads("atomix-http")?.enter();
        let server = builder.start(Router::new().fallback(answer).with_state(site))?;
        let most_connections = ConnectionLimits::default().usable_connections();
        tracing::info!(target: LOG_TARGET, url = %server.url(), most_connections, "serving the HTTP API and the dashboard");
        Ok(Http { server, site })
    }

    /// Returns the URL at which the server can be reached.
    pub fn url(&self) -> String {
        self.server.url()
    }

    /// Reports the state of the `http-cert` files among the gauges of `replica`, which the doctor reads.
    pub(crate) fn report_certificate(&self, replica: &Replica) {
        let names = ["http_certificate_expiry_seconds", "http_certificate_rejected"];
        self.server.report_certificate(names, Arc::new(replica.gauge_setter()));
    }

    /// Starts serving the API through `router`, which must contain the routes of `gateway`.
    pub fn open(&self, gateway: Gateway, router: Router) {
        let health = &self.site.health;
        let metrics = any(async move |method: Method| health.answer(&method, "/metrics"));
        // Metrics include the paths of resources, so they must not be more open than the API.
        let metrics = gateway.with_manage_check(Router::new().route("/metrics", metrics));
        let router = metrics.merge(router).with_state(());
        self.site.api.get_or_init(|| (gateway, router));
    }

    /// Stops the server gracefully by ending open streams and long polls and finishing the requests in
    /// flight.
    ///
    /// You must call this method while the cluster is still running.
    pub async fn stop(self) {
        let stopped = self.server.stop();
        if let Some((gateway, _)) = self.site.api.get() {
            gateway.stop();
        }
        stopped.await;
    }
}

async fn answer(State(site): State<&'static Site>, request: Request) -> Response {
    let path = request.uri().path();
    let api = site.api.get();
    if PROBES.contains(&path) {
        let probe = site.health.answer(request.method(), path);
        // Callers start sending requests as soon as `/ready` succeeds, so it must not succeed before the API
        // is available.
        let is_early = path == "/ready" && probe.status().is_success() && api.is_none();
        if !is_early {
            return probe.into_response();
        }
    }
    match api {
        Some((_, router)) => router.clone().call(request).await.into_response(),
        None => unavailable(
            &request,
            "this server is still recovering its data: try again later, or use another server",
        ),
    }
}

#[cfg(test)]
mod tests {
    use atomix::Cluster;
    use axum::body::Body;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_address_is_not_ready_before_its_api_is_open() {
        let cluster = Cluster::dev(1).await.unwrap();
        let replica = cluster.replica(0).unwrap();
        replica.ready().await.unwrap();
        let health = Health::new();
        health.watch(replica);
        let site: &Site = Box::leak(Box::new(Site { health, api: OnceLock::new() }));
        let status =
            async |path| answer(State(site), Request::get(path).body(Body::empty()).unwrap()).await.status();
        assert_eq!((status("/live").await.as_u16(), status("/ready").await.as_u16()), (200, 503));

        site.api.get_or_init(|| (Gateway::builder(&replica.atomix()).build(), Router::new()));
        assert_eq!(status("/ready").await, 200);
    }
}
