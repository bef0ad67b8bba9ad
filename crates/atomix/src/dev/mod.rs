//! A whole cluster in this process, for trying things out and for tests of applications.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;
use std::{fmt, fs, io};

use atomix_protocol::limits::VOTERS;
use atomix_resource::Registry;
use atomix_storage::MemoryStorage;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::families::families;
use crate::{Address, Atomix, DirectoryProblem, Error, NotDone, Replica, ResourceError, Status};

/// Longest wait for a leader.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time between two looks for a leader.
const POLL: Duration = Duration::from_millis(10);
/// The file in the data directory that lists the ports of the servers.
const PORTS: &str = "ports";

/// Servers in this process that listen on loopback. They are numbered from zero. Dropping the cluster stops them.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), atomix::Error> {
/// # #[cfg(feature = "collections")] {
/// let mut cluster = atomix::Cluster::dev(3).await?;
/// let ages = cluster.client().await?.map::<u32, u32>("/ages").await?;
/// ages.put(&1, &36).await?;
///
/// let leader = cluster.leader().await?;
/// cluster.stop(leader).await?;
/// assert_eq!(ages.get(&1).await?, Some(36));
/// cluster.restart(leader).await?;
/// cluster.shutdown().await?;
/// # } Ok(()) }
/// ```
#[derive(Debug)]
pub struct Cluster {
    settings: ClusterBuilder,
    servers: Vec<Server>,
}

#[derive(Debug)]
struct Server {
    address: SocketAddr,
    /// A socket that is bound and does not listen. Linux gives its port to no other socket that asks for a free one.
    _reservation: Option<TcpSocket>,
    memory: MemoryStorage,
    replica: Option<Replica>,
}

impl Cluster {
    /// Returns a builder for 1 to 7 servers, with data in memory and on free ports. Await it to start the cluster.
    pub fn dev(servers: usize) -> ClusterBuilder {
        ClusterBuilder { servers, port: 0, data_dir: None, registry: families() }
    }

    /// Connects a new client, which has a session of its own.
    ///
    /// # Errors
    /// As [`Atomix::connect`].
    pub async fn client(&self) -> Result<Atomix, Error> {
        Atomix::connect(self.addresses()).await
    }

    /// Returns the addresses of all servers, running or not.
    #[must_use]
    pub fn addresses(&self) -> Vec<Address> {
        self.servers.iter().map(|server| server.address.to_string().into()).collect()
    }

    /// Returns a server, if it is running.
    #[must_use]
    pub fn replica(&self, server: usize) -> Option<&Replica> {
        self.servers.get(server)?.replica.as_ref()
    }

    /// Waits until a majority follows a running server, and returns the number of that server.
    ///
    /// # Errors
    /// [`Error::Unreachable`] after 30 seconds.
    pub async fn leader(&self) -> Result<usize, Error> {
        let give_up = Instant::now() + PATIENCE;
        while Instant::now() < give_up {
            let statuses = Vec::from_iter(
                (0..self.servers.len()).map(|server| self.replica(server).map(Replica::status)),
            );
            let leads = |leader: &Status| {
                let follows = |other: &&Status| (other.term, other.leader) == (leader.term, leader.server);
                let voters = leader.members.iter().filter(|member| member.kind == crate::MemberKind::Voter);
                leader.role == "leader"
                    && statuses.iter().flatten().filter(follows).count() > voters.count() / 2
            };
            if let Some(leader) = statuses.iter().position(|status| status.as_ref().is_some_and(leads)) {
                return Ok(leader);
            }
            sleep(POLL).await;
        }
        let tried = self.addresses().iter().map(ToString::to_string).collect();
        Err(Error::Unreachable { tried, reason: "no server leads: restart a majority of the servers".into() })
    }

    /// Stops a server, if it is running. A leader hands over first. The server keeps its address and its data, also in memory.
    ///
    /// # Errors
    /// If there is no such server, or if it had stopped by itself.
    pub async fn stop(&mut self, server: usize) -> Result<(), Error> {
        let last = self.servers.len() - 1;
        let unknown = || Error::Settings(format!("there is no server {server}: choose one from 0 to {last}"));
        match self.servers.get_mut(server).ok_or_else(unknown)?.replica.take() {
            Some(replica) => replica.shutdown().await,
            None => Ok(()),
        }
    }

    /// Stops a server if it is running, and starts it again. Returns when it listens.
    ///
    /// # Errors
    /// As [`Cluster::stop`] and [`ReplicaBuilder::bootstrap`](crate::ReplicaBuilder::bootstrap).
    pub async fn restart(&mut self, server: usize) -> Result<(), Error> {
        self.stop(server).await?;
        let addresses = self.addresses();
        let builder =
            Replica::builder(addresses[server].clone()).registry(|_| self.settings.registry.clone());
        let builder = match &self.settings.data_dir {
            Some(directory) => builder.data_dir(directory.join(format!("server-{server}"))),
            None => builder.storage(Box::new(self.servers[server].memory.clone())),
        };
        self.servers[server].replica = Some(builder.bootstrap(addresses).await?);
        Ok(())
    }

    /// Stops all servers. When the call returns, the addresses and the data directory are free.
    ///
    /// # Errors
    /// The reason, if a server had stopped by itself.
    pub async fn shutdown(self) -> Result<(), Error> {
        let stopping: JoinSet<_> =
            self.servers.into_iter().filter_map(|server| server.replica).map(Replica::shutdown).collect();
        stopping.join_all().await.into_iter().collect()
    }

    async fn start(&mut self) -> Result<(), Error> {
        for server in 0..self.servers.len() {
            self.restart(server).await?;
        }
        self.leader().await?;
        // A new cluster opens resources only after all servers have reported their kinds. A test may stop a server at once.
        let probe = async {
            let client = self.client().await?;
            let opened = client.permissions().await.map(drop);
            opened.and(client.close().await)
        };
        match probe.await {
            // The data directory contains rules, so the cluster is not new.
            Err(Error::Denied(_) | Error::Resource(ResourceError::NotDone(NotDone::Forbidden))) => Ok(()),
            probed => probed,
        }
    }
}

/// Settings of a [`Cluster`]. Awaiting it starts the servers, and returns when clients can open resources.
#[derive(Debug)]
#[must_use]
pub struct ClusterBuilder {
    servers: usize,
    port: u16,
    data_dir: Option<PathBuf>,
    registry: Registry,
}

impl ClusterBuilder {
    /// Keeps the data of all servers below a directory. A later cluster with this directory has the same data and the same ports.
    #[cfg(feature = "file")]
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(path.into());
        self
    }

    /// Sets the port of the first server. The other servers take the next ports. Zero, the default, means free ports.
    pub fn port(mut self, first: u16) -> Self {
        self.port = first;
        self
    }

    /// Adds kinds of resources to those of Atomix.
    pub fn registry(mut self, add: impl FnOnce(Registry) -> Registry) -> Self {
        self.registry = add(self.registry);
        self
    }

    async fn start(self) -> Result<Cluster, Error> {
        let stored = self.data_dir.as_deref().map(stored_ports).transpose()?.unwrap_or_default();
        let servers = self.ports(&stored)?.into_iter().map(reserve).collect::<Result<Vec<_>, _>>()?;
        if let Some(directory) = self.data_dir.as_deref().filter(|_| stored.is_empty()) {
            store_ports(directory, &servers).map_err(|error| unusable(directory, error))?;
        }
        let mut cluster = Cluster { settings: self, servers };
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

/// Returns a stopped server that owns a port.
fn reserve(port: u16) -> Result<Server, Error> {
    let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let reserved = TcpSocket::new_v4().and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.bind(wanted)?;
        let address = socket.local_addr()?;
        // Other systems would not let the server listen beside this socket.
        let _reservation = cfg!(target_os = "linux").then_some(socket);
        Ok(Server { address, _reservation, memory: MemoryStorage::new(), replica: None })
    });
    reserved.map_err(|error| Error::CannotListen { address: wanted.to_string(), reason: error.to_string() })
}

fn stored_ports(directory: &Path) -> Result<Vec<u16>, Error> {
    let text = match fs::read_to_string(directory.join(PORTS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text.map_err(|error| unusable(directory, error))?,
    };
    text.split_whitespace().map(|port| port.parse().map_err(|error| unusable(directory, error))).collect()
}

fn store_ports(directory: &Path, servers: &[Server]) -> io::Result<()> {
    let ports: String = servers.iter().map(|server| format!("{}\n", server.address.port())).collect();
    fs::create_dir_all(directory)?;
    // A crash must not leave a part of the list: the next start would take it for a smaller cluster.
    let draft = directory.join(PORTS).with_extension("new");
    fs::write(&draft, ports)?;
    fs::File::open(&draft)?.sync_all()?;
    fs::rename(&draft, directory.join(PORTS))?;
    fs::File::open(directory)?.sync_all()
}

fn unusable(directory: &Path, error: impl fmt::Display) -> Error {
    let reason = format!("its file `{PORTS}`: {error}");
    Error::DataDirectory { path: directory.into(), problem: DirectoryProblem::Unusable, reason }
}
