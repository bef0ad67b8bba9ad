//! The gateway. It sends writes to the leader as commands, and answers reads and watches from its server's
//! own copy of the store.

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
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;

use self::callers::Callers;
pub(crate) use self::callers::StoreHandle;
use self::cluster::Cluster;
use self::local::Local;
use self::reply_budget::ReplyBudget;
use self::upkeep::Gauges;
use self::watch::Hub;
use crate::QUOTA;

/// Maximum number of calls and streams at a time.
const MAX_CALLS: usize = 65_536;
/// Maximum bytes of requests that are arriving, or that wait for their answer.
const REQUEST_BUDGET: usize = 256 << 20;
/// Maximum number of long reads at a time. Each takes a thread.
const MAX_SCANS: usize = 2;

type Result<T> = std::result::Result<T, tonic::Status>;

/// What all calls share.
struct Shared {
    quota: Arc<AtomicU64>,
    cluster: Cluster,
    local: Local,
    callers: Callers,
    hub: Hub,
    /// Memory for large replies.
    reply_budget: Arc<ReplyBudget>,
    calls: Arc<Semaphore>,
    request_budget: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    /// Signals each finished write.
    written: Notify,
    is_stopping: tokio::sync::watch::Receiver<bool>,
}

impl Shared {
    fn quota(&self) -> u64 {
        self.quota.load(Ordering::Relaxed)
    }
}

/// A server for etcd's clients, beside a [`Replica`]. Dropping it begins a graceful stop.
///
/// If the replica has TLS, the gateway shows its certificate, and callers need one of the cluster or a login.
/// The cluster's rules at [`PATH`](crate::PATH) apply to each caller. The [crate's page](crate) has an example.
#[must_use = "the gateway stops when it is dropped"]
pub struct Gateway {
    server: Server,
    quota: Arc<AtomicU64>,
    /// Dropping it ends all streams.
    is_stopping: tokio::sync::watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

impl Gateway {
    /// Returns a builder for a gateway at this replica.
    pub fn builder(replica: &Replica) -> GatewayBuilder {
        GatewayBuilder {
            reception: Reception::from(&replica.atomix()),
            own: replica.client_builder(),
            reader: replica.local_reader(),
            statuses: replica.statuses(),
            election_timeout: replica.longest_election_timeout(),
            advertised: None,
            quota: QUOTA,
            retention: None,
            reply_bytes: 512 << 20,
            limits: default_limits(),
            https: None,
            gauges: Gauges(Arc::new(replica.gauge_setter())),
        }
    }

    /// Returns the address at which the gateway listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// Returns the scheme and that address, such as `http://127.0.0.1:2379`.
    #[must_use]
    pub fn url(&self) -> String {
        self.server.url()
    }

    /// Replaces the [quota](GatewayBuilder::quota) for later calls. `None` restores the default.
    ///
    /// ```
    /// # fn example(gateway: &atomix_etcd::Gateway) {
    /// gateway.replace_quota(Some(4 << 30));
    /// # }
    /// ```
    pub fn replace_quota(&self, bytes: Option<u64>) {
        self.quota.store(bytes.unwrap_or(QUOTA), Ordering::Relaxed);
    }

    /// Ends all streams, so that their clients move to other servers. Returns when the calls in flight have
    /// their answers. The replica must still run for that.
    pub async fn stop(self) {
        self.is_stopping.send_replace(true);
        self.server.stop().await;
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("address", &self.address()).finish_non_exhaustive()
    }
}

/// Settings of a [`Gateway`].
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
    gauges: Gauges,
}

impl GatewayBuilder {
    /// Sets the host and port that the list of members shows to clients. The default is the listener's
    /// address. If that is a wildcard, the host is the one of the replica.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertised = Some(address.into());
        self
    }

    /// Sets the memory of keys and history above which puts are refused, 2 GiB by default.
    pub fn quota(mut self, bytes: u64) -> Self {
        self.quota = bytes;
        self
    }

    /// Compacts the history that is older than this time. By default only clients compact.
    pub fn retention(mut self, time: Duration) -> Self {
        self.retention = Some(time);
        self
    }

    /// Sets the memory for all large replies together, 512 MiB by default. Further ones wait, and a larger
    /// one is refused.
    pub fn reply_bytes(mut self, bytes: usize) -> Self {
        self.reply_bytes = bytes;
        self
    }

    /// Serves TLS with these certificates, in place of the replica's. They may also accept
    /// [further clients](Https::client_ca), or [clients without a certificate](Https::default_client).
    pub fn https(mut self, https: Https) -> Self {
        self.https = Some(https);
        self
    }

    /// Sets the limits of connections. The default allows 65,536, and three quarters of the open files.
    pub fn limits(mut self, limits: ConnectionLimits) -> Self {
        self.limits = limits;
        self
    }

    /// Starts to serve on the current runtime. Calls wait until the replica has caught up.
    ///
    /// # Errors
    /// If the listener or the replica's certificate can't be used.
    ///
    /// # Panics
    /// Outside of a tokio runtime with I/O and timers.
    pub fn start(self, listener: TcpListener) -> io::Result<Gateway> {
        let https = match self.https {
            Some(https) => Some(https),
            None => self.reception.tls().map(Https::new).transpose().map_err(io::Error::other)?,
        };
        let address = match self.advertised {
            Some(address) => address,
            None => reachable(listener.local_addr()?, &self.statuses.borrow().client_address),
        };
        let url = format!("{}://{address}", if https.is_some() { "https" } else { "http" });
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
        let server = Server::builder(listener).http2().name("etcd").limits(self.limits);
        let server =
            server.refusal(|headers| forms::Form::of(headers).refuse(refusals::too_many_requests(), false));
        let mut server = probes::PROBES.iter().fold(server, |server, (path, _)| server.probe(path));
        if let Some(https) = https {
            server = server.https(https);
        }
        let server = server.start(routes::router(shared.clone()))?;
        Ok(Gateway {
            server,
            quota,
            is_stopping,
            _tasks: upkeep::start(&shared, url, self.retention, self.gauges),
        })
    }
}

/// Each of etcd's clients keeps a connection, and all share the sessions of their name. So the gateway needs few
/// other descriptors.
fn default_limits() -> ConnectionLimits {
    let mut limits = ConnectionLimits::default();
    limits.connections = MAX_CALLS;
    limits.file_percent = 75;
    limits
}

/// Returns the address of a listener as other machines reach it.
fn reachable(listener: SocketAddr, replica: &Address) -> String {
    match replica.as_str().rsplit_once(':') {
        Some((host, _)) if listener.ip().is_unspecified() => format!("{host}:{}", listener.port()),
        _ => listener.to_string(),
    }
}
