//! An HTTP/1.1 server for any axum [`Router`], with optional TLS and with limits on connections.
//!
//! ```no_run
//! use atomix::Atomix;
//! use atomix_http::Gateway;
//! use atomix_http::server::Server;
//!
//! # async fn example(signal: impl Future<Output = ()>) -> Result<(), Box<dyn std::error::Error>> {
//! let atomix = Atomix::connect("127.0.0.1:8701").await?;
//! let gateway = Gateway::builder(&atomix).build();
//! let listener = std::net::TcpListener::bind("127.0.0.1:8080")?;
//! let server = Server::builder(listener).gateway(&gateway).start(gateway.router())?;
//! signal.await;
//! server.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! The server adds a [`Peer`](crate::Peer) and axum's `ConnectInfo<SocketAddr>` to each request. It doesn't
//! support upgrading connections to other protocols. `docs/reference/http.md` lists the server's limits, and
//! how it responds when they are exceeded.

mod activity;
#[cfg(feature = "http2")]
mod authority;
#[cfg(feature = "http2")]
mod batching;
mod certificate;
mod connection;
mod connection_table;
mod handshake;
#[cfg(feature = "http2")]
mod http2;
mod limits;
mod listener;
mod managers;
mod meters;
mod refusal;
mod service;
mod wire;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::{fmt, io};

pub use atomix::tls::Https;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use axum::{Extension, Router};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use self::certificate::Reporter;
use self::connection_table::ConnectionTable;
pub use self::limits::ConnectionLimits;
use self::meters::{Limit, Meters};
use crate::problem::{Code, Problem};
use crate::request::RefusalForm;
use crate::request::exposure::Insecure;
use crate::request::long_requests::LongRequests;
use crate::{Gateway, request};

/// Builds the response to a request that is rejected at the request limit, given the request's headers.
type Refusal = fn(&HeaderMap) -> Response;

/// The state that all connections of a server share.
struct Context {
    router: Router,
    https: Option<Https>,
    has_http2: bool,
    limits: ConnectionLimits,
    probes: Vec<String>,
    refusal: Option<Refusal>,
    connections: ConnectionTable,
    long_requests: Arc<LongRequests>,
    /// Limits how many TLS handshakes do their expensive work at the same time.
    signing: Arc<Semaphore>,
    meters: Meters,
    is_stopping: watch::Receiver<bool>,
}

/// A handle to a running HTTP server.
///
/// Dropping the handle starts a graceful shutdown. See the [module documentation](self) for an example.
#[derive(Debug)]
#[must_use = "the server stops when it is dropped"]
pub struct Server {
    address: SocketAddr,
    is_https: bool,
    stopper: Stopper,
    /// Dropping this sender stops the checks of the certificate files.
    reporter: watch::Sender<Option<Reporter>>,
    task: JoinHandle<()>,
}

#[derive(Debug)]
struct Stopper {
    is_stopping: watch::Sender<bool>,
    gateway: Option<Gateway>,
}

impl Drop for Stopper {
    fn drop(&mut self) {
        self.gateway.iter().for_each(Gateway::stop);
        self.is_stopping.send_replace(true);
    }
}

impl Server {
    /// Returns a builder for a server that accepts connections from `listener`.
    pub fn builder(listener: TcpListener) -> ServerBuilder {
        ServerBuilder {
            listener,
            https: None,
            has_http2: false,
            gateway: None,
            is_insecure: false,
            limits: ConnectionLimits::default(),
            probes: Vec::new(),
            refusal: None,
            name: "http".into(),
        }
    }

    /// Returns the address on which the server listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the server's base URL, such as `https://127.0.0.1:8700`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", if self.is_https { "https" } else { "http" }, self.address)
    }

    /// Makes the server report the state of its separate certificate files to `set_gauge`, for the doctor.
    /// `names` are the gauges for the expiration time, and for whether changed files were rejected.
    #[doc(hidden)]
    pub fn report_certificate(
        &self,
        names: [&'static str; 2],
        set_gauge: Arc<dyn Fn(&'static str, u64) + Send + Sync>,
    ) {
        self.reporter.send_replace(Some(Reporter { names, set_gauge }));
    }

    /// Shuts the server down gracefully.
    ///
    /// The server closes its listener and its idle connections. The returned future completes when all
    /// in-flight requests have been answered, or after [`ConnectionLimits::stop_time`].
    pub fn stop(self) -> impl Future<Output = ()> + Send {
        drop(self.stopper);
        // The task can only fail if its runtime shut down, which also closed all connections.
        async { _ = self.task.await }
    }
}

/// A builder for a [`Server`].
#[derive(Debug)]
#[must_use]
pub struct ServerBuilder {
    listener: TcpListener,
    https: Option<Https>,
    has_http2: bool,
    gateway: Option<Gateway>,
    is_insecure: bool,
    limits: ConnectionLimits,
    probes: Vec<String>,
    refusal: Option<Refusal>,
    name: String,
}

impl ServerBuilder {
    /// Makes the server accept only HTTPS, using the given certificates.
    pub fn https(mut self, https: Https) -> Self {
        self.https = Some(https);
        self
    }

    /// Enables HTTP/2 in addition to HTTP/1.1, as gRPC requires.
    ///
    /// With TLS, the protocol is negotiated through ALPN. Without TLS, the server uses HTTP/2 for callers
    /// that start their connection with it.
    ///
    /// For the server's request limit, an HTTP/2 connection counts as one request for as long as it is open.
    /// However, each connection can carry 16,384 concurrent requests, so your router must limit the memory
    /// that they use.
    ///
    /// To make space for new connections, the server may close an HTTP/2 connection in these cases:
    ///
    /// - The server uses TLS, the caller presented no certificate, and none of its requests other than probes
    ///   has succeeded yet.
    /// - The connection was rejected at the request limit, and therefore only carries [probes](Self::probe).
    ///
    /// Some gRPC clients send an invalid `:authority`, such as a list of addresses. The server replaces such
    /// a value with a string of `x` characters before it passes the request to the router.
    #[cfg(feature = "http2")]
    pub fn http2(mut self) -> Self {
        self.has_http2 = true;
        self
    }

    /// Tells the server which gateway's routes it serves. When the server shuts down, it also stops the
    /// gateway, which closes the gateway's event streams.
    ///
    /// If the gateway's cluster uses TLS, the server accepts only HTTPS. Unless you call
    /// [`https`](Self::https), the server presents the certificate of the embedded server that the gateway
    /// was built from.
    pub fn gateway(mut self, gateway: &Gateway) -> Self {
        self.gateway = Some(gateway.clone());
        self
    }

    /// Allows the server to serve the [gateway](Self::gateway) of a cluster without TLS on a non-loopback
    /// address. By default, it refuses to start. This also has the effect of
    /// [`GatewayBuilder::insecure`](crate::GatewayBuilder::insecure).
    ///
    /// **Any process that can reach the listener can then do everything that an anonymous client can.**
    pub fn insecure(mut self) -> Self {
        self.is_insecure = true;
        self
    }

    /// Sets the server's connection limits.
    pub fn limits(mut self, limits: ConnectionLimits) -> Self {
        self.limits = limits;
        self
    }

    /// Adds a path, such as a health check, that the server handles even when it is at its request limit.
    ///
    /// The handler for this path must respond without waiting.
    pub fn probe(mut self, path: &str) -> Self {
        self.probes.push(path.into());
        self
    }

    /// Sets the response to requests that exceed the request limit, for a router with a custom error format.
    #[doc(hidden)]
    pub fn refusal(mut self, refusal: Refusal) -> Self {
        self.refusal = Some(refusal);
        self
    }

    /// Sets the value of the `listener` label in the server's metrics. Defaults to `http`.
    pub fn name(mut self, name: &str) -> Self {
        self.name = name.into();
        self
    }

    /// Starts serving `router` on the current tokio runtime.
    ///
    /// # Errors
    /// Returns an error if the listener can't be used, if the gateway requires HTTPS but no server
    /// certificate is available, or if the server would be [insecure](Self::insecure) without your consent.
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime that has I/O and timers enabled.
    pub fn start(self, router: Router) -> io::Result<Server> {
        if let Some(gateway) = self.gateway.as_ref().filter(|it| !self.is_insecure && !it.shared.is_insecure)
        {
            gateway.shared.reception.check_exposure(self.listener.local_addr()?)?;
        }
        let router = if self.is_insecure { router.layer(Extension(Insecure)) } else { router };
        let ServerBuilder { listener, https, has_http2, gateway, limits, probes, refusal, name, .. } = self;
        let https = match (https, gateway.as_ref().and_then(|gateway| gateway.shared.reception.tls())) {
            (None, Some(tls)) => Some(Https::new(tls).map_err(io::Error::other)?),
            (https, _) => https,
        };
        let address = listener.local_addr()?;
        let listener = listener::prepare(listener)?;
        let is_https = https.is_some();
        let is_stopping = watch::Sender::new(false);
        let (reporter, reporters) = watch::channel(None);
        if let Some(https) = &https {
            tokio::spawn(certificate::follow(https.clone(), name.clone(), reporters));
        }
        let connections = ConnectionTable::new(&limits);
        let meters = Meters::new(&name);
        let context = Context {
            // `with_state` converts the handlers to routes once, instead of on every request.
            router: router.with_state(()),
            https,
            has_http2,
            long_requests: Arc::new(LongRequests::new(
                connections.max_requests,
                meters.refusals(Limit::Requests),
            )),
            connections,
            limits,
            probes,
            refusal,
            signing: Arc::new(Semaphore::new(handshake::MAX_CONCURRENT)),
            meters,
            is_stopping: is_stopping.subscribe(),
        };
        let task = tokio::spawn(listener::serve(listener, Arc::new(context)));
        Ok(Server { address, is_https, stopper: Stopper { is_stopping, gateway }, reporter, task })
    }
}

impl Gateway {
    /// Wraps `router` in the gateway's host name check, which is described at
    /// [`GatewayBuilder::host`](crate::GatewayBuilder::host).
    ///
    /// The returned router doesn't check the caller's permissions.
    pub fn with_host_check(&self, router: Router) -> Router {
        router.layer(from_fn_with_state(self.shared.clone(), request::check_host))
    }

    /// Wraps `router` in the gateway's authentication, and admits only callers that have the `manage`
    /// permission at `/`. The check keeps working if the cluster loses its leader.
    #[doc(hidden)]
    pub fn with_manage_check(&self, router: Router) -> Router {
        let router = router.route_layer(from_fn_with_state(managers::KnownIndex::default(), managers::admit));
        router.route_layer(from_fn_with_state(self.shared.clone(), request::admit))
    }
}

/// Returns an `unavailable` error response. Use it for requests that arrive before you have built the
/// gateway.
pub fn unavailable(request: &Request, detail: impl fmt::Display) -> Response {
    RefusalForm::of(request).refuse(Problem::new(Code::Unavailable, detail))
}
