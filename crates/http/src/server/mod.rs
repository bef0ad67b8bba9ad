//! A server for any axum [`Router`]: HTTP/1.1, with or without TLS, and with limits for connections.
//!
//! ```no_run
//! use atomix::Atomix;
//! use atomix_http::Gateway;
//! use atomix_http::server::Server;
//!
//! # async fn example(signal: impl Future<Output = ()>) -> Result<(), Box<dyn std::error::Error>> {
//! let atomix = Atomix::builder().recover().connect("127.0.0.1:8701").await?;
//! let gateway = Gateway::builder(&atomix).build();
//! let listener = std::net::TcpListener::bind("127.0.0.1:8080")?;
//! let server = Server::builder(listener).gateway(&gateway).start(gateway.router())?;
//! signal.await;
//! server.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! Each request gets a [`Peer`](crate::Peer) and axum's `ConnectInfo<SocketAddr>`. The server does not
//! upgrade connections to other protocols. `docs/reference/http.md` lists its limits and refusals.

mod activity;
#[cfg(feature = "http2")]
mod authority;
mod connection;
mod connection_table;
mod handshake;
#[cfg(feature = "http2")]
mod http2;
mod limits;
mod listener;
mod meters;
mod refusal;
mod service;
mod wire;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::{fmt, io};

pub use atomix::tls::Https;
use axum::Router;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use self::connection_table::ConnectionTable;
pub use self::limits::ConnectionLimits;
use self::meters::Meters;
use crate::problem::{Code, Problem};
use crate::request::RefusalForm;
use crate::{Gateway, request};

/// Answers a request with these headers while the server is at its limit of requests.
type Refusal = fn(&HeaderMap) -> Response;

/// What all connections of a server share.
struct Context {
    router: Router,
    https: Option<Https>,
    has_http2: bool,
    limits: ConnectionLimits,
    probes: Vec<String>,
    refusal: Option<Refusal>,
    connections: ConnectionTable,
    /// Turns for the work of a TLS handshake.
    signing: Arc<Semaphore>,
    meters: Meters,
    is_stopping: watch::Receiver<bool>,
}

/// A running server. Dropping it begins a graceful stop.
///
/// The [module's page](self) has an example.
#[derive(Debug)]
#[must_use = "the server stops when it is dropped"]
pub struct Server {
    address: SocketAddr,
    is_https: bool,
    stopper: Stopper,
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
    /// Returns a builder for a server at this listener.
    pub fn builder(listener: TcpListener) -> ServerBuilder {
        ServerBuilder {
            listener,
            https: None,
            has_http2: false,
            gateway: None,
            limits: ConnectionLimits::default(),
            probes: Vec::new(),
            refusal: None,
            name: "http".into(),
        }
    }

    /// Returns the address at which the server listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the scheme and the address, such as `https://127.0.0.1:8700`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", if self.is_https { "https" } else { "http" }, self.address)
    }

    /// Closes the listener and idle connections. Returns when all requests in flight have their answers, or
    /// after [`ConnectionLimits::stop_time`].
    pub fn stop(self) -> impl Future<Output = ()> + Send {
        drop(self.stopper);
        // The task fails only if its runtime has ended, which has closed all connections.
        async { _ = self.task.await }
    }
}

/// Settings of a [`Server`].
#[derive(Debug)]
#[must_use]
pub struct ServerBuilder {
    listener: TcpListener,
    https: Option<Https>,
    has_http2: bool,
    gateway: Option<Gateway>,
    limits: ConnectionLimits,
    probes: Vec<String>,
    refusal: Option<Refusal>,
    name: String,
}

impl ServerBuilder {
    /// Serves only HTTPS, with these certificates.
    pub fn https(mut self, https: Https) -> Self {
        self.https = Some(https);
        self
    }

    /// Also serves HTTP/2, as gRPC needs it: after ALPN, and to callers without TLS that begin with it.
    ///
    /// Such a connection counts as one request for as long as it lasts. It carries 16,384 at a time, so the
    /// router must limit their memory. With TLS, one without a certificate gives way to new connections. So does one
    /// that was refused at the limit of requests, and carries only probes.
    ///
    /// Some gRPC clients send an invalid `:authority`, such as a list of addresses. The router gets a row of `x`
    /// in its place.
    #[cfg(feature = "http2")]
    pub fn http2(mut self) -> Self {
        self.has_http2 = true;
        self
    }

    /// Names the gateway whose routes the server has. The server stops it, so that its streams end.
    ///
    /// If the gateway's cluster has TLS, the server serves only HTTPS. Without a call of
    /// [`https`](Self::https), it shows the certificate of the replica that the gateway was built from.
    pub fn gateway(mut self, gateway: &Gateway) -> Self {
        self.gateway = Some(gateway.clone());
        self
    }

    /// Sets the limits.
    pub fn limits(mut self, limits: ConnectionLimits) -> Self {
        self.limits = limits;
        self
    }

    /// Adds a path that is answered even while the server is at its limit of requests. Its handler must not
    /// wait.
    pub fn probe(mut self, path: &str) -> Self {
        self.probes.push(path.into());
        self
    }

    /// Sets the answer to a request that exceeds the limit of requests, for a router with its own form of
    /// errors.
    #[doc(hidden)]
    pub fn refusal(mut self, refusal: Refusal) -> Self {
        self.refusal = Some(refusal);
        self
    }

    /// Sets the label `listener` of the server's metrics. The default is `http`.
    pub fn name(mut self, name: &str) -> Self {
        self.name = name.into();
        self
    }

    /// Starts to serve `router` on the current runtime.
    ///
    /// # Errors
    /// If the listener can't be used, or if the gateway needs HTTPS and no certificate of a server is known.
    ///
    /// # Panics
    /// Outside of a tokio runtime with I/O and timers.
    pub fn start(self, router: Router) -> io::Result<Server> {
        let ServerBuilder { listener, https, has_http2, gateway, limits, probes, refusal, name } = self;
        let https = match (https, gateway.as_ref().and_then(|gateway| gateway.shared.reception.tls())) {
            (None, Some(tls)) => Some(Https::new(tls).map_err(io::Error::other)?),
            (https, _) => https,
        };
        let address = listener.local_addr()?;
        let listener = listener::prepare(listener)?;
        let is_https = https.is_some();
        let is_stopping = watch::Sender::new(false);
        let context = Context {
            // This turns handlers into routes once, instead of at each request.
            router: router.with_state(()),
            https,
            has_http2,
            connections: ConnectionTable::new(&limits),
            limits,
            probes,
            refusal,
            signing: Arc::new(Semaphore::new(handshake::MAX_CONCURRENT)),
            meters: Meters::new(&name),
            is_stopping: is_stopping.subscribe(),
        };
        let task = tokio::spawn(listener::serve(listener, Arc::new(context)));
        Ok(Server { address, is_https, stopper: Stopper { is_stopping, gateway }, task })
    }
}

impl Gateway {
    /// Returns `router` behind the gateway's check of host names: see
    /// [`GatewayBuilder::host`](crate::GatewayBuilder::host). It does not check the caller's rights.
    pub fn with_host_check(&self, router: Router) -> Router {
        router.layer(from_fn_with_state(self.shared.clone(), request::check_host))
    }
}

/// Returns the problem `unavailable`, for a request that arrives before its gateway exists.
pub fn unavailable(request: &Request, detail: impl fmt::Display) -> Response {
    RefusalForm::of(request).refuse(Problem::new(Code::Unavailable, detail))
}
