//! Kills, freezes and isolates the servers of a cluster in this process.

mod routes;

use std::sync::Arc;

use atomix::{Address, Cluster, Error, Index, Replica, ServerId, Status};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use utoipa::ToSchema;

pub(super) use self::routes::routes;
use crate::problem::{Code, Problem, Result};

/// A handle to a [`Cluster`] whose servers can be killed, frozen and isolated through a gateway.
///
/// All clones control the same cluster.
///
/// ```
/// use atomix_http::{Controls, Gateway};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), atomix::Error> {
/// let cluster = atomix::Cluster::dev(3).await?;
/// let atomix = cluster.client().await?;
/// let controls = Controls::new(cluster);
/// let router = Gateway::builder(&atomix).controls(controls.clone()).build().router();
/// assert_eq!(controls.statuses().len(), 3);
/// controls.shutdown().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Controls(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The cluster, or `None` after shutdown. A change holds this lock until it has updated `servers`.
    cluster: tokio::sync::Mutex<Option<Cluster>>,
    servers: Mutex<Vec<Server>>,
}

#[derive(Clone, Debug)]
struct Server {
    id: Option<ServerId>,
    address: Address,
    condition: Condition,
    statuses: Option<watch::Receiver<Status>>,
}

/// The simulated condition of a server. A `frozen` server is paused, and an `isolated` one is cut off from
/// the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = DevCondition)]
enum Condition {
    Running,
    Killed,
    Frozen,
    Isolated,
}

impl Controls {
    /// Takes ownership of a cluster so that a gateway can control it.
    ///
    /// You must not pass a cluster in which a server is currently frozen or isolated.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        let server = |(place, address)| {
            let statuses = cluster.replica(place).map(Replica::statuses);
            let condition = if statuses.is_some() { Condition::Running } else { Condition::Killed };
            Server { id: None, address, condition, statuses }
        };
        let servers = Mutex::new(cluster.addresses().into_iter().enumerate().map(server).collect());
        Controls(Arc::new(Inner { cluster: tokio::sync::Mutex::new(Some(cluster)), servers }))
    }

    /// Returns a status receiver for each server that clients can currently reach.
    ///
    /// A server that stopped by itself is also included until it is restarted, because its status contains
    /// the reason why it stopped.
    #[must_use]
    pub fn statuses(&self) -> Vec<watch::Receiver<Status>> {
        let servers = self.servers().into_iter().filter(|server| server.is_running() || server.has_stopped());
        servers.filter_map(|server| server.statuses).collect()
    }

    /// Shuts down all servers of the cluster.
    ///
    /// # Errors
    /// Returns the same errors as [`Cluster::shutdown`].
    pub async fn shutdown(&self) -> Result<(), Error> {
        let cluster = self.0.cluster.lock().await.take();
        match cluster {
            Some(cluster) => cluster.shutdown().await,
            None => Ok(()),
        }
    }

    fn servers(&self) -> Vec<Server> {
        let mut servers = self.0.servers.lock();
        for server in servers.iter_mut() {
            server.id = server.id.or_else(|| server.statuses.as_ref()?.borrow().server);
            if server.has_stopped() {
                server.condition = Condition::Killed;
            }
        }
        servers.clone()
    }

    async fn set(self, id: ServerId, condition: Condition) -> Result<()> {
        let mut cluster = self.0.cluster.lock().await;
        let cluster = cluster.as_mut().ok_or_else(Problem::stopping)?;
        let servers = self.servers();
        let place = servers.iter().position(|server| server.id == Some(id));
        let place = place.ok_or_else(|| Problem::new(Code::NotFound, format!("there is no server {id}")))?;
        let applied = servers[place].applied();
        let can_take_over = |other: &Server| other.is_ready() || other.applied() >= applied;
        let is_last =
            !servers.iter().any(|other| other.is_running() && other.id != Some(id) && can_take_over(other));
        if is_last && servers[place].is_running() && condition != Condition::Running {
            let reason = "if it goes down, no server will be able to authorize your requests to restart \
                the others; start another server first";
            let detail =
                format!("server {id} is the last running server with the current ACL rules: {reason}");
            return Err(Problem::new(Code::Refused, detail));
        }
        let changed = match (servers[place].condition, condition) {
            (_, Condition::Killed) => cluster.kill(place).await,
            (Condition::Killed, Condition::Running) => {
                // Call `kill` first. If the server exited on its own, `restart` would otherwise just return
                // the error that stopped it.
                cluster.kill(place).await.and(cluster.restart(place).await)
            }
            (Condition::Killed, _) => {
                return Err(Problem::new(
                    Code::Refused,
                    format!("server {id} was killed: set it to `running` before you freeze or isolate it"),
                ));
            }
            (_, Condition::Running) => cluster.heal(place),
            (_, Condition::Frozen) => cluster.freeze(place),
            (_, Condition::Isolated) => cluster.isolate(place),
        };
        changed.map_err(|error| Problem::new(Code::Refused, error))?;
        let server = &mut self.0.servers.lock()[place];
        server.condition = condition;
        server.statuses = cluster.replica(place).map(Replica::statuses);
        Ok(())
    }
}

impl Server {
    fn is_running(&self) -> bool {
        self.condition == Condition::Running
    }

    fn has_stopped(&self) -> bool {
        self.statuses.as_ref().is_some_and(|status| status.borrow().role == "stopped")
    }

    fn is_ready(&self) -> bool {
        self.statuses.as_ref().is_some_and(|status| status.borrow().is_ready())
    }

    fn applied(&self) -> Option<Index> {
        self.statuses.as_ref().map(|status| status.borrow().applied_index)
    }
}
