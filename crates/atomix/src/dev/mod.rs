//! A complete cluster inside the current process, for experiments and application tests.

mod builder;
mod gate;
mod paused;
mod ports;

use std::sync::Arc;
use std::time::Duration;

use atomix_storage::MemoryStorage;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

pub use self::builder::ClusterBuilder;
use self::gate::{Condition, Gate, Network};
use self::ports::Port;
use crate::{
    Address, Atomix, AtomixBuilder, Error, Host, NotDone, Replica, ResourceError, Status, Transport,
};

/// How long to wait for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between checks for a leader.
const POLL: Duration = Duration::from_millis(10);
/// The heartbeat interval of a single-server cluster that runs in virtual time.
const SINGLE_HEARTBEAT: Duration = Duration::from_millis(500);

/// A complete cluster that runs inside the current process, for tests and experiments.
///
/// The servers listen on the loopback interface and are numbered from zero. To test how your application
/// handles failures, you can [stop](Cluster::stop), [kill](Cluster::kill), [freeze](Cluster::freeze) or
/// [isolate](Cluster::isolate) a server. Dropping the cluster stops all of its servers.
///
/// If tokio's clock is paused, as with `#[tokio::test(start_paused = true)]`, the cluster runs in virtual
/// time on an in-memory network. You must then create clients with [`Cluster::client`] or
/// [`Cluster::client_builder`].
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), atomix::Error> {
/// # #[cfg(feature = "collections")] {
/// let mut cluster = atomix::Cluster::dev(3).await?;
/// let ages = cluster.client().await?.map::<u32, u32>("/ages").await?;
/// ages.put(&1, &36).await?;
///
/// let leader = cluster.leader().await?;
/// cluster.kill(leader).await?;
/// assert_eq!(ages.get(&1).await?, Some(36));
/// cluster.restart(leader).await?;
/// cluster.shutdown().await?;
/// # } Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "dropping the cluster stops its servers"]
pub struct Cluster {
    settings: ClusterBuilder,
    servers: Vec<Server>,
    network: Network,
    host: Arc<dyn Host>,
    /// Whether the cluster runs on tokio's paused clock.
    is_paused: bool,
}

#[derive(Debug)]
struct Server {
    port: Port,
    memory: MemoryStorage,
    running: Option<Instance>,
}

/// A running server. Each restart creates a new `Instance`.
#[derive(Debug)]
struct Instance {
    replica: Replica,
    gate: Gate,
}

impl Instance {
    async fn shutdown(self) -> Result<(), Error> {
        // Unfreeze the server first, because it couldn't finish its writes otherwise.
        if self.gate.condition() == Condition::Frozen {
            self.gate.set(Condition::Healthy);
        }
        self.replica.shutdown().await
    }
}

/// # Starting, using and stopping
impl Cluster {
    /// Returns a builder for a cluster of 1 to 7 servers. Await the builder to start the cluster, as in
    /// `Cluster::dev(3).await?`.
    ///
    /// By default, the servers keep their data in memory and listen on any free ports.
    pub fn dev(servers: usize) -> ClusterBuilder {
        ClusterBuilder::new(servers)
    }

    async fn start(&mut self) -> Result<(), Error> {
        for server in 0..self.servers.len() {
            self.restart(server).await?;
        }
        self.leader().await?;
        // A new cluster can't open resources until all servers have reported their resource types. Wait for
        // that by opening a resource, because the test may stop a server as soon as we return.
        let probe = async {
            // Connect with the server's own credentials, which are accepted however the test configured it.
            let (builder, servers) = self.replica(0).expect("all servers have started").client_builder();
            let client =
                builder.connect_timeout(atomix_protocol::limits::CONNECT_TIMEOUT).connect(servers).await?;
            let opened = client.permissions().await.map(drop);
            opened.and(client.close().await)
        };
        match probe.await {
            // If access is denied, the data directory already contains ACL rules. The cluster therefore isn't
            // new, and there is nothing to wait for.
            Err(Error::Denied(_) | Error::Resource(ResourceError::NotDone(NotDone::Forbidden))) => Ok(()),
            probed => probed,
        }
    }

    /// Connects a new client to the cluster. Each client has its own session.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Atomix::connect`].
    pub async fn client(&self) -> Result<Atomix, Error> {
        self.client_builder().connect(self.addresses()).await
    }

    /// Returns a builder for a client with custom settings, which you can connect to the cluster's
    /// [addresses](Cluster::addresses).
    pub fn client_builder(&self) -> AtomixBuilder {
        Atomix::builder().transport(self.transport()).host(self.host())
    }

    /// Returns the addresses of all servers, including those that aren't running.
    #[must_use]
    pub fn addresses(&self) -> Vec<Address> {
        self.servers.iter().map(|server| server.port.address.to_string().into()).collect()
    }

    /// Stops all servers, and waits until their addresses and data directory can be reused.
    ///
    /// # Errors
    /// If a server had already stopped on its own, returns the reason.
    pub async fn shutdown(self) -> Result<(), Error> {
        let stopping: JoinSet<_> =
            self.servers.into_iter().filter_map(|server| server.running).map(Instance::shutdown).collect();
        stopping.join_all().await.into_iter().collect()
    }
}

/// # Injecting faults
impl Cluster {
    /// Waits until the cluster has a leader that a majority follows, and returns that server's number.
    ///
    /// Frozen and isolated servers are ignored, both as leaders and as followers.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if there is no such leader within 30 seconds.
    pub async fn leader(&self) -> Result<usize, Error> {
        let give_up = Instant::now() + LEADER_TIMEOUT;
        while Instant::now() < give_up {
            let statuses = Vec::from_iter(self.servers.iter().map(|server| {
                let running = server.running.as_ref()?;
                (running.gate.condition() == Condition::Healthy).then(|| running.replica.status())
            }));
            let leads = |leader: &Status| {
                let follows = |other: &&Status| (other.term, other.leader) == (leader.term, leader.server);
                let voters = leader.members.iter().filter(|member| member.kind == crate::MemberKind::Voter);
                let has_majority = statuses.iter().flatten().filter(follows).count() > voters.count() / 2;
                leader.role == "leader" && has_majority
            };
            if let Some(leader) = statuses.iter().position(|status| status.as_ref().is_some_and(leads)) {
                return Ok(leader);
            }
            sleep(POLL).await;
        }
        let tried = self.addresses().iter().map(ToString::to_string).collect();
        Err(Error::Unreachable {
            tried,
            reason: "the cluster has no leader: call `restart` or `heal` so that a majority of the servers \
                 can reach each other"
                .into(),
        })
    }

    /// Stops a server abruptly, as `kill -9` would. Does nothing if the server isn't running.
    ///
    /// A killed leader doesn't transfer its leadership, and the session of the server's own client remains
    /// open until it times out. The server keeps the data that it wrote, so you can start it again with
    /// [`Cluster::restart`].
    ///
    /// # Errors
    /// Fails if there is no server with this number.
    pub async fn kill(&mut self, server: usize) -> Result<(), Error> {
        self.check(server)?;
        if let Some(Instance { replica, gate }) = self.servers[server].running.take() {
            gate.set(Condition::Killed);
            let mut statuses = replica.statuses();
            drop(replica);
            gate.released().await;
            // The status channel closes once the server has published its final status.
            while statuses.changed().await.is_ok() {}
        }
        Ok(())
    }

    /// Stops a server gracefully, as a deployment would. Does nothing if the server isn't running.
    ///
    /// If the server is the leader, it transfers its leadership first. The server keeps its address and data
    /// for [`Cluster::restart`], even if the cluster has no data directory.
    ///
    /// # Errors
    /// Fails if there is no server with this number, or if the server had already stopped on its own.
    pub async fn stop(&mut self, server: usize) -> Result<(), Error> {
        self.check(server)?;
        match self.servers[server].running.take() {
            Some(running) => running.shutdown().await,
            None => Ok(()),
        }
    }

    /// Starts a server again, stopping it first if it is running. Returns once the server is listening.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Cluster::stop`] and
    /// [`ReplicaBuilder::bootstrap`](crate::ReplicaBuilder::bootstrap).
    pub async fn restart(&mut self, server: usize) -> Result<(), Error> {
        self.stop(server).await?;
        let addresses = self.addresses();
        let gate = Gate::new(self.network.clone(), self.host.clone());
        let builder =
            Replica::builder(addresses[server].clone()).registry(|_| self.settings.registry.clone());
        let builder = if self.is_paused && addresses.len() == 1 {
            // Send heartbeats less often, because a single server has no followers that need them. At the
            // default rate, a test that skips ahead by an hour would spend most of its time on heartbeats.
            builder.heartbeat(SINGLE_HEARTBEAT).election_timeout(3 * SINGLE_HEARTBEAT, 6 * SINGLE_HEARTBEAT)
        } else {
            builder
        };
        let builder = self.settings.configure.apply(server, builder);
        if let Some(setting) = builder.setting_of_cluster() {
            let problem =
                format!("`configure` can't set `{setting}`; use `ClusterBuilder::{setting}` instead");
            return Err(Error::Settings(problem));
        }
        let builder = builder.transport(gate.transport()).host(self.host()).server_host(gate.host());
        let builder = match &self.settings.data_dir {
            _ if builder.has_storage() => builder,
            Some(directory) => builder.data_dir(directory.join(format!("server-{server}"))),
            None => builder.storage(Box::new(self.servers[server].memory.clone())),
        };
        self.servers[server].running = Some(Instance { replica: builder.bootstrap(addresses).await?, gate });
        Ok(())
    }

    /// Pauses a server, as `SIGSTOP` would, until you call [`Cluster::heal`].
    ///
    /// The server's connections remain open, and the server doesn't notice that it was paused. A frozen
    /// leader therefore still believes that it is the leader when it resumes.
    ///
    /// # Errors
    /// Fails if there is no server with this number, or if the server isn't running.
    pub fn freeze(&mut self, server: usize) -> Result<(), Error> {
        self.set(server, Condition::Frozen)
    }

    /// Simulates a network partition that cuts off a server and its own client until you call
    /// [`Cluster::heal`].
    ///
    /// The server keeps running and its connections remain open. Messages that were sent during the partition
    /// are delivered after it heals.
    ///
    /// # Errors
    /// Fails if there is no server with this number, or if the server isn't running.
    pub fn isolate(&mut self, server: usize) -> Result<(), Error> {
        self.set(server, Condition::Isolated)
    }

    /// Returns a server to normal operation after [`Cluster::freeze`] or [`Cluster::isolate`].
    ///
    /// # Errors
    /// Fails if there is no server with this number, or if the server isn't running.
    pub fn heal(&mut self, server: usize) -> Result<(), Error> {
        self.set(server, Condition::Healthy)
    }

    fn set(&self, server: usize, condition: Condition) -> Result<(), Error> {
        self.check(server)?;
        let stopped = || Error::Settings(format!("server {server} is not running: restart it first"));
        self.servers[server].running.as_ref().ok_or_else(stopped)?.gate.set(condition);
        Ok(())
    }

    fn check(&self, server: usize) -> Result<(), Error> {
        let last = self.servers.len() - 1;
        if server > last {
            return Err(Error::Settings(format!(
                "there is no server {server}; choose a number from 0 to {last}"
            )));
        }
        Ok(())
    }
}

/// # Servers, network and clock
impl Cluster {
    /// Returns the server with the given number, or `None` if it doesn't exist or isn't running.
    #[must_use]
    pub fn replica(&self, server: usize) -> Option<&Replica> {
        Some(&self.servers.get(server)?.running.as_ref()?.replica)
    }

    /// Returns the transport through which the cluster's servers can be reached.
    ///
    /// An additional [`Replica`] can join the cluster, even in virtual time, if you give it this transport
    /// and [`Cluster::host`].
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), atomix::Error> {
    /// let cluster = atomix::Cluster::dev(1).await?;
    /// let status = atomix::cluster_status_over(cluster.transport(), &cluster.addresses()[0]).await?;
    /// assert_eq!(status.role, "leader");
    /// # cluster.shutdown().await }
    /// ```
    #[must_use]
    pub fn transport(&self) -> Arc<dyn Transport> {
        self.network.0.clone()
    }

    /// Returns the host that provides the cluster's clock.
    ///
    /// In virtual time, you must pass this host to every client or server that you build yourself.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), atomix::Error> {
    /// let cluster = atomix::Cluster::dev(1).await?;
    /// let doctor = atomix::doctor::Doctor::new(cluster.transport(), cluster.addresses()).host(cluster.host());
    /// assert_eq!(doctor.examine().await?.servers.len(), 1);
    /// # cluster.shutdown().await }
    /// ```
    #[must_use]
    pub fn host(&self) -> Arc<dyn Host> {
        self.host.clone()
    }
}
