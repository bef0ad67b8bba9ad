//! The gateway, which serves etcd's API. It sends writes to the leader as commands, and serves reads and
//! watches from its own server's copy of the store.

mod call;
mod callers;
mod cluster;
mod forms;
mod kv;
mod leases;
mod local;
mod login;
mod probes;
mod recipes;
mod refusals;
mod reply_budget;
mod requests;
mod routes;
mod upkeep;
mod watch;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fmt, io};

use atomix::guests::Reception;
use atomix::{Address, AtomixBuilder, LocalReader, Replica, Status};
use atomix_http::server::{ConnectionLimits, Https, Server};
use axum::Router;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;

use self::callers::Callers;
pub(crate) use self::callers::StoreHandle;
use self::cluster::Cluster;
use self::local::Local;
use self::reply_budget::ReplyBudget;
use self::upkeep::{Gauges, OwnServer};
use self::watch::Hub;
use crate::QUOTA;

/// The maximum number of concurrent calls, including streams.
const MAX_CALLS: usize = 65_536;
/// The maximum total size in bytes of the requests that are being received or handled.
const REQUEST_BUDGET: usize = 256 << 20;
/// The maximum number of concurrent large reads. Each one occupies a thread.
const MAX_SCANS: usize = 2;

type Result<T> = std::result::Result<T, tonic::Status>;

/// The state that all calls and background tasks share.
struct Shared {
    quota: Arc<AtomicU64>,
    cluster: Cluster,
    local: Local,
    callers: Callers,
    hub: Hub,
    /// Limits the memory that large responses use.
    reply_budget: Arc<ReplyBudget>,
    calls: Arc<Semaphore>,
    request_budget: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    /// Notified after writes other than lease grants and keep-alives, so that `propagate_commits` can tell
    /// when a burst of writes is over.
    written: Notify,
    is_stopping: tokio::sync::watch::Receiver<bool>,
}

impl Shared {
    fn quota(&self) -> u64 {
        self.quota.load(Ordering::Relaxed)
    }
}

/// A server for etcd clients that runs alongside a [`Replica`]. Dropping the gateway starts a graceful
/// shutdown.
///
/// If the replica uses TLS, the gateway presents the replica's certificate by default, and callers must
/// either present a certificate of the cluster or log in. Each caller is subject to the cluster's ACL rules
/// for [`PATH`](crate::PATH). See the [crate documentation](crate) for an example.
#[must_use = "the gateway stops when it is dropped"]
pub struct Gateway {
    server: Server,
    backend: Backend,
}

/// The parts of a running gateway that don't depend on its listener.
pub(crate) struct Backend {
    quota: Arc<AtomicU64>,
    /// Ends all streams when it is set to `true` or dropped.
    is_stopping: tokio::sync::watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

impl Gateway {
    /// Returns a builder for a gateway that serves the key space through `replica`.
    pub fn builder(replica: &Replica) -> GatewayBuilder {
        let own = replica.client_builder();
        let address = own.1.first().unwrap_or(replica.address()).clone();
        GatewayBuilder {
            reception: Reception::from(&replica.atomix()),
            own,
            reader: replica.local_reader(),
            statuses: replica.statuses(),
            election_timeout: replica.longest_election_timeout(),
            advertised: None,
            quota: QUOTA,
            retention: None,
            reply_bytes: 512 << 20,
            limits: default_limits(),
            https: None,
            is_insecure: false,
            gauges: Gauges(Arc::new(replica.gauge_setter())),
            server: OwnServer { transport: replica.client_transport(), address },
        }
    }

    /// Returns the address at which the gateway listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// Returns the gateway's URL, such as `http://127.0.0.1:2379`.
    #[must_use]
    pub fn url(&self) -> String {
        self.server.url()
    }

    /// Changes the [quota](GatewayBuilder::quota) for subsequent requests. Pass `None` to restore the
    /// default.
    ///
    /// ```
    /// # fn example(gateway: &atomix_etcd::Gateway) {
    /// gateway.replace_quota(Some(4 << 30));
    /// # }
    /// ```
    pub fn replace_quota(&self, bytes: Option<u64>) {
        self.backend.quota.store(bytes.unwrap_or(QUOTA), Ordering::Relaxed);
    }

    /// Stops the gateway, and waits until the calls in progress have been answered or the `stop_time` in its
    /// connection limits has elapsed.
    ///
    /// All streams are closed, so that their clients switch to other servers. You should call this method
    /// before you shut down the replica, because the remaining calls still need it.
    pub async fn stop(self) {
        self.backend.is_stopping.send_replace(true);
        self.server.stop().await;
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("address", &self.address()).finish_non_exhaustive()
    }
}

/// A builder that configures and starts a [`Gateway`].
///
/// ```
/// # fn example(replica: &atomix::Replica) {
/// let hour = std::time::Duration::from_secs(3_600);
/// let builder = atomix_etcd::Gateway::builder(replica).advertise("one.example.org:2379").retention(hour);
/// # }
/// ```
#[derive(Debug)]
#[must_use]
pub struct GatewayBuilder {
    reception: Reception,
    own: (AtomixBuilder, Vec<Address>),
    reader: LocalReader,
    statuses: tokio::sync::watch::Receiver<Status>,
    election_timeout: Duration,
    advertised: Option<String>,
    quota: u64,
    retention: Option<Duration>,
    reply_bytes: usize,
    limits: ConnectionLimits,
    https: Option<Https>,
    is_insecure: bool,
    gauges: Gauges,
    server: OwnServer,
}

impl GatewayBuilder {
    /// Sets the `host:port` that etcd clients see for this gateway in the member list.
    ///
    /// The default is the listener's address. If that is a wildcard address, the replica's host is used with
    /// the listener's port.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertised = Some(address.into());
        self
    }

    /// Sets the quota for the memory used by keys, their history and leases. Puts and new leases are rejected
    /// above the quota. The default is 2 GiB.
    ///
    /// Each version of a key and each lease counts as 384 bytes in addition to its data. Each gateway applies
    /// its own quota to the requests that it receives, so all of them should have the same one.
    pub fn quota(mut self, bytes: u64) -> Self {
        self.quota = bytes;
        self
    }

    /// Automatically compacts history that is older than `time`. By default, the history is compacted only
    /// when a client requests it.
    pub fn retention(mut self, time: Duration) -> Self {
        self.retention = Some(time);
        self
    }

    /// Sets the total amount of memory for large responses. The default is 512 MiB.
    ///
    /// When this memory is in use, additional large responses wait. A request fails if its response alone
    /// would exceed the limit.
    pub fn reply_bytes(mut self, bytes: usize) -> Self {
        self.reply_bytes = bytes;
        self
    }

    /// Serves TLS with this configuration instead of the replica's certificate.
    ///
    /// The configuration can also accept [clients from another CA](Https::client_ca) or [clients without a
    /// certificate](Https::default_client).
    pub fn https(mut self, https: Https) -> Self {
        self.https = Some(https);
        self
    }

    /// Allows the gateway to listen on a non-loopback address even though the replica doesn't use TLS. By
    /// default, it refuses to start.
    ///
    /// **Any process that can reach the listener can then do everything that an anonymous client can.**
    pub fn insecure(mut self) -> Self {
        self.is_insecure = true;
        self
    }

    /// Sets the connection limits. By default, the gateway accepts up to 65,536 connections, and uses at most
    /// three quarters of the process's open file limit.
    pub fn limits(mut self, limits: ConnectionLimits) -> Self {
        self.limits = limits;
        self
    }

    /// Starts serving on the current runtime. Calls wait until the replica has caught up with the cluster.
    ///
    /// # Errors
    /// Returns an error if the listener or the replica's certificate can't be used, or if the gateway would
    /// be [insecure](Self::insecure) without your consent.
    ///
    /// # Panics
    /// Panics if it is called outside of a tokio runtime that has I/O and timers enabled.
    pub fn start(mut self, listener: TcpListener) -> io::Result<Gateway> {
        if !self.is_insecure {
            self.reception.check_exposure(listener.local_addr()?)?;
        }
        let https = match self.https.take() {
            Some(https) => Some(https),
            None => self.reception.tls().map(Https::new).transpose().map_err(io::Error::other)?,
        };
        let address = match self.advertised.take() {
            Some(address) => address,
            None => reachable(listener.local_addr()?, &self.statuses.borrow().client_address),
        };
        let url = format!("{}://{address}", if https.is_some() { "https" } else { "http" });
        let server = Server::builder(listener).http2().name("etcd").limits(self.limits.clone());
        let server =
            server.refusal(|headers| forms::Form::of(headers).refuse(refusals::too_many_requests(), false));
        let mut server = probes::PROBES.iter().fold(server, |server, (path, _)| server.probe(path));
        if let Some(https) = https {
            server = server.https(https);
        }
        let set_gauge = self.gauges.0.clone();
        let (router, backend) = self.start_backend(url);
        let server = server.start(router)?;
        server
            .report_certificate(["etcd_certificate_expiry_seconds", "etcd_certificate_rejected"], set_gauge);
        Ok(Gateway { server, backend })
    }

    /// Starts the background tasks, and returns the router that handles calls. The gateway announces `url` in
    /// the member list.
    pub(crate) fn start_backend(self, url: String) -> (Router, Backend) {
        let is_stopping = tokio::sync::watch::Sender::new(false);
        let local = Local::new(self.reader);
        let quota = Arc::new(AtomicU64::new(self.quota));
        let shared = Arc::new(Shared {
            quota: quota.clone(),
            cluster: Cluster::new(self.statuses, self.election_timeout),
            callers: Callers::new(self.reception, self.own, local.clone()),
            local,
            hub: Hub::default(),
            reply_budget: Arc::new(ReplyBudget::new(self.reply_bytes)),
            calls: Arc::new(Semaphore::new(MAX_CALLS)),
            request_budget: Arc::new(Semaphore::new(REQUEST_BUDGET)),
            scans: Arc::new(Semaphore::new(MAX_SCANS)),
            written: Notify::new(),
            is_stopping: is_stopping.subscribe(),
        });
        let tasks = upkeep::start(&shared, url, self.retention, self.gauges, self.server);
        (routes::router(shared), Backend { quota, is_stopping, _tasks: tasks })
    }
}

/// Returns the default connection limits, which let connections use most of the file descriptors.
///
/// Every etcd client keeps a connection open. The gateway needs few other descriptors, because clients with
/// the same identity share their sessions.
fn default_limits() -> ConnectionLimits {
    let mut limits = ConnectionLimits::default();
    limits.connections = MAX_CALLS;
    limits.file_percent = 75;
    limits
}

/// Returns the address to advertise for a listener, replacing a wildcard IP address with the replica's host.
fn reachable(listener: SocketAddr, replica: &Address) -> String {
    match replica.as_str().rsplit_once(':') {
        Some((host, _)) if listener.ip().is_unspecified() => format!("{host}:{}", listener.port()),
        _ => listener.to_string(),
    }
}
