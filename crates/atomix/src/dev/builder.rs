//! Configuring and starting an in-process cluster.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use atomix_host::{Host, System};
use atomix_protocol::limits::VOTERS;
use atomix_resource::Registry;
use atomix_storage::MemoryStorage;
use atomix_transport::{MemoryNetwork, Transport};

use super::gate::Network;
use super::paused::PausedHost;
use super::ports::{in_memory, reserve, store_ports, stored_ports, unusable};
use super::{Cluster, Server};
use crate::credentials::default_transport;
use crate::families::families;
use crate::{Error, Join, ReplicaBuilder};

/// Configures an in-process [`Cluster`]. Await the builder to start the servers.
///
/// The future completes once clients can open resources.
#[derive(Debug)]
#[must_use]
pub struct ClusterBuilder {
    servers: usize,
    port: u16,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) registry: Registry,
    pub(super) configure: Configure,
    transport: Option<AssertUnwindSafe<Network>>,
}

/// The closures that were passed to [`ClusterBuilder::configure`], in call order.
#[derive(Default)]
pub(super) struct Configure(Vec<AssertUnwindSafe<Box<Change>>>);

type Change = dyn Fn(usize, ReplicaBuilder) -> ReplicaBuilder + Send + Sync;

impl Configure {
    pub(super) fn apply(&self, server: usize, builder: ReplicaBuilder) -> ReplicaBuilder {
        self.0.iter().fold(builder, |builder, change| (change.0)(server, builder))
    }
}

impl fmt::Debug for Configure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Configure").finish_non_exhaustive()
    }
}

/// # Settings
impl ClusterBuilder {
    pub(super) fn new(servers: usize) -> Self {
        ClusterBuilder {
            servers,
            port: 0,
            data_dir: None,
            registry: families(),
            configure: Configure::default(),
            transport: None,
        }
    }

    /// Registers custom resource types on all servers, like [`ReplicaBuilder::registry`].
    pub fn registry(mut self, add: impl FnOnce(Registry) -> Registry) -> Self {
        self.registry = add(self.registry);
        self
    }

    /// Customizes the settings of each server with a closure.
    ///
    /// The closure receives the server's number and its builder. It runs every time that a server starts, so
    /// a test can restart a server with different settings, as a deployment would.
    ///
    /// If the closure sets a [storage](ReplicaBuilder::storage), the server uses that one instead of the
    /// storage that the cluster provides. You can simulate a lost disk by giving a restarted server an empty
    /// storage.
    ///
    /// If the closure enables TLS, you must connect clients through [`Cluster::client_builder`] and give them
    /// their own TLS files.
    ///
    /// The cluster sets each server's host, transport and data directory itself, because fault injection and
    /// port assignment depend on them. Starting a server fails if the closure sets a transport or a data
    /// directory, so set those on this builder instead.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), atomix::Error> {
    /// use atomix::{Cluster, Limit};
    ///
    /// let cluster = Cluster::dev(3).configure(|_, server| server.limit(Limit::StateMemory, 1 << 30)).await?;
    /// # cluster.shutdown().await }
    /// ```
    pub fn configure(
        mut self,
        change: impl Fn(usize, ReplicaBuilder) -> ReplicaBuilder + Send + Sync + 'static,
    ) -> Self {
        self.configure.0.push(AssertUnwindSafe(Box::new(change)));
        self
    }

    /// Stores the data of all servers under the given directory instead of in memory.
    ///
    /// A cluster that you start later with the same directory has the same data and uses the same ports.
    #[cfg(feature = "file")]
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(path.into());
        self
    }

    /// Sets the port of the first server. The other servers use the ports that follow it.
    ///
    /// The default is zero, which lets every server use any free port.
    pub fn port(mut self, first: u16) -> Self {
        self.port = first;
        self
    }

    /// Sets a custom transport for all servers and clients, in place of TCP or the in-memory network.
    ///
    /// The servers' addresses still have the form `127.0.0.1:PORT`.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), atomix::Error> {
    /// let network = std::sync::Arc::new(atomix_transport::MemoryNetwork::new());
    /// let cluster = atomix::Cluster::dev(3).transport(network).await?;
    /// # cluster.shutdown().await }
    /// ```
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.transport = Some(AssertUnwindSafe(Network(transport)));
        self
    }
}

/// # Starting from synchronous code
impl ClusterBuilder {
    /// Starts the cluster from synchronous code, blocking until it is ready. See [`Join`] for details.
    ///
    /// ```
    /// use atomix::{Cluster, Join};
    ///
    /// let cluster = Cluster::dev(1).join()?;
    /// assert_eq!(cluster.client().join()?.exists("/nothing").join()?, None);
    /// cluster.shutdown().join()?;
    /// # Ok::<(), atomix::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the cluster can't be started, and for the same reasons as [`Join::join`].
    pub fn join(self) -> Result<Cluster, Error> {
        self.start().join()
    }
}

impl ClusterBuilder {
    async fn start(self) -> Result<Cluster, Error> {
        let stored = self.data_dir.as_deref().map(stored_ports).transpose()?.unwrap_or_default();
        let wanted = self.ports(&stored)?;
        let is_paused = atomix_server::is_clock_paused();
        // If there is a data directory, reserve real ports even when running in virtual time. The ports are
        // stored in the directory, and a cluster that reuses the directory later may listen on them over TCP.
        let ports = if is_paused && self.data_dir.is_none() {
            in_memory(wanted)
        } else {
            wanted.into_iter().map(reserve).collect::<Result<_, _>>()?
        };
        if let Some(directory) = self.data_dir.as_deref().filter(|_| stored.is_empty()) {
            store_ports(directory, &ports).map_err(|error| unusable(directory, &error))?;
        }
        let network = match &self.transport {
            Some(own) => own.0.clone(),
            None if is_paused => Network(Arc::new(MemoryNetwork::new())),
            None => Network(default_transport()?),
        };
        let host: Arc<dyn Host> = if is_paused { Arc::new(PausedHost::new()) } else { Arc::new(System) };
        let server = |port| Server { port, memory: MemoryStorage::new(), running: None };
        let servers = ports.into_iter().map(server).collect();
        let mut cluster = Cluster { settings: self, servers, network, host, is_paused };
        match cluster.start().await {
            Ok(()) => Ok(cluster),
            // Prefer the error from the shutdown. If a server stopped on its own, that error has the root
            // cause.
            Err(error) => cluster.shutdown().await.and(Err(error)),
        }
    }

    /// Returns the port for each server, where zero means any free port. `stored` lists the ports that the
    /// data directory recorded, if any.
    fn ports(&self, stored: &[u16]) -> Result<Vec<u16>, Error> {
        let ClusterBuilder { servers, port, .. } = *self;
        let problem = match stored {
            _ if !(1..=VOTERS).contains(&servers) => {
                format!("a cluster can't have {servers} servers: choose a number from 1 to {VOTERS}")
            }
            [] if port == 0 => return Ok(vec![0; servers]),
            [] if (port..=u16::MAX).len() < servers => {
                format!(
                    "starting at port {port} leaves too few ports for {servers} servers; choose a lower \
                     port"
                )
            }
            [] => return Ok((port..=u16::MAX).take(servers).collect()),
            [first, ..] if stored.len() == servers && [0, *first].contains(&port) => return Ok(stored.into()),
            [first, ..] => format!(
                "the data directory was created for {} servers starting at port {first}: use the same \
                 settings, or choose another directory",
                stored.len()
            ),
        };
        Err(Error::Settings(problem))
    }
}

impl IntoFuture for ClusterBuilder {
    type Output = Result<Cluster, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}
