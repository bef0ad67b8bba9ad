//! The settings of a cluster in this process, and its start.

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
use crate::{Error, Join};

/// Settings of a [`Cluster`]. Awaiting it starts the servers.
///
/// The wait ends when clients can open resources.
#[derive(Debug)]
#[must_use]
pub struct ClusterBuilder {
    servers: usize,
    port: u16,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) registry: Registry,
}

impl ClusterBuilder {
    pub(super) fn new(servers: usize) -> Self {
        ClusterBuilder { servers, port: 0, data_dir: None, registry: families() }
    }

    /// Keeps the data of all servers below a directory. A later cluster with this directory has the same data
    /// and the same ports.
    #[cfg(feature = "file")]
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(path.into());
        self
    }

    /// Sets the port of the first server. The other servers take the next ports. Zero, the default, means
    /// free ports.
    pub fn port(mut self, first: u16) -> Self {
        self.port = first;
        self
    }

    /// Adds kinds of resources to those of Atomix.
    pub fn registry(mut self, add: impl FnOnce(Registry) -> Registry) -> Self {
        self.registry = add(self.registry);
        self
    }

    /// Starts the servers in a program without async code. See [`Join`].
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
    /// As awaiting this builder, and as [`Join::join`].
    pub fn join(self) -> Result<Cluster, Error> {
        self.start().join()
    }

    async fn start(self) -> Result<Cluster, Error> {
        let stored = self.data_dir.as_deref().map(stored_ports).transpose()?.unwrap_or_default();
        let wanted = self.ports(&stored)?;
        let is_paused = PausedHost::is_needed();
        // A data directory keeps its ports for later clusters, which may use TCP.
        let ports = if is_paused && self.data_dir.is_none() {
            in_memory(wanted)
        } else {
            wanted.into_iter().map(reserve).collect::<Result<_, _>>()?
        };
        if let Some(directory) = self.data_dir.as_deref().filter(|_| stored.is_empty()) {
            store_ports(directory, &ports).map_err(|error| unusable(directory, error))?;
        }
        let (transport, host): (Arc<dyn Transport>, Arc<dyn Host>) = if is_paused {
            (Arc::new(MemoryNetwork::new()), Arc::new(PausedHost::new()))
        } else {
            (default_transport()?, Arc::new(System))
        };
        let server = |port| Server { port, memory: MemoryStorage::new(), running: None };
        let servers = ports.into_iter().map(server).collect();
        let mut cluster = Cluster { settings: self, servers, network: Network(transport), host, is_paused };
        match cluster.start().await {
            Ok(()) => Ok(cluster),
            // A server that has stopped by itself knows the cause.
            Err(error) => cluster.shutdown().await.and(Err(error)),
        }
    }

    fn ports(&self, stored: &[u16]) -> Result<Vec<u16>, Error> {
        let ClusterBuilder { servers, port, .. } = *self;
        let problem = match stored {
            _ if !(1..=VOTERS).contains(&servers) => {
                format!("a cluster can't have {servers} servers: choose 1 to {VOTERS}")
            }
            [] if port == 0 => return Ok(vec![0; servers]),
            [] if (port..=u16::MAX).len() < servers => {
                format!("port {port} leaves no room for {servers} servers: choose a lower one")
            }
            [] => return Ok((port..=u16::MAX).take(servers).collect()),
            [first, ..] if stored.len() == servers && [0, *first].contains(&port) => return Ok(stored.into()),
            [first, ..] => format!(
                "the data directory belongs to {} servers, the first at port {first}: use these settings, or another directory",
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
