//! Runs three servers inside this process, with real files and a network that can be partitioned.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use atomix::{Status, Transport};
use atomix_server::{Server, ServerOptions};
use atomix_storage::StorageError;
use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
use atomix_transport::{Connection, Listener, MemoryNetwork, TransportError};
use harness::load::{Clients, WAIT, wait_for};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::task::{Context as _, Result};

const POLL: Duration = Duration::from_millis(5);
pub(super) const SERVERS: usize = 3;
const HEARTBEAT: Duration = Duration::from_millis(20);
pub(super) const ELECTION: (Duration, Duration) = (Duration::from_millis(150), Duration::from_millis(300));
/// Short segments and few bytes between snapshots: so the log often begins segments and drops them.
const SEGMENT_BYTES: u64 = 12 << 10;
const SNAPSHOT_LOG_BYTES: u64 = 40 << 10;
/// Less than what a follower misses while it is down. So the leader sends it a snapshot, or entries from
/// files.
const LOG_MEMORY_BYTES: u64 = 20 << 10;

/// The network of one server.
struct Port {
    network: MemoryNetwork,
    cut: Arc<Mutex<Option<String>>>,
    server: String,
}

#[async_trait]
impl Transport for Port {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        if self.cut.lock().as_ref().is_some_and(|cut| *cut == self.server || cut == address) {
            return Err(TransportError::Unreachable { address: address.into(), reason: "cut off".into() });
        }
        self.network.connect(address).await
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.network.listen(address).await
    }
}

pub(super) fn address(server: usize) -> String {
    format!("server-{server}")
}

fn addresses() -> Vec<String> {
    (0..SERVERS).map(address).collect()
}

/// The servers, with numbers from zero.
#[derive(Default)]
pub(super) struct Servers {
    network: MemoryNetwork,
    /// Address of the server that is cut off.
    cut: Arc<Mutex<Option<String>>>,
    home: PathBuf,
    running: [Option<Server>; SERVERS],
}

impl Servers {
    /// Starts a new cluster, with its files in a directory.
    pub(super) async fn begin(home: PathBuf) -> Result<Self> {
        let mut servers = Servers { home, ..Servers::default() };
        for server in 0..SERVERS {
            servers.start(server, false).await?;
        }
        servers.leader().await?;
        Ok(servers)
    }

    /// Returns how clients reach the servers.
    pub(super) fn clients(&self) -> Clients {
        Clients { servers: addresses(), transport: Some(Arc::new(self.network.clone())), path: "/flips" }
    }

    /// Cuts one server off from the other servers, or none. Clients still reach it.
    pub(super) fn cut_off(&self, server: Option<usize>) {
        *self.cut.lock() = server.map(address);
    }

    pub(super) fn directory(&self, server: usize) -> PathBuf {
        self.home.join(server.to_string())
    }

    /// Starts a server that is down. `join` lets a server without data join the cluster.
    pub(super) async fn start(&mut self, server: usize, join: bool) -> Result<()> {
        let mut options = ServerOptions::new(address(server), if join { vec![] } else { addresses() });
        if join {
            options.join = addresses().into_iter().map(Into::into).collect();
        }
        options.heartbeat = HEARTBEAT;
        options.election_timeout = ELECTION;
        options.snapshot_log_bytes = SNAPSHOT_LOG_BYTES;
        options.log_memory_bytes = LOG_MEMORY_BYTES;
        let disk = Box::new(open(self.directory(server)).await?);
        let storage = Box::new(FileStorage::open(disk, FileOptions { segment_bytes: SEGMENT_BYTES })?);
        let port = Port { network: self.network.clone(), cut: self.cut.clone(), server: address(server) };
        let machine = Box::new(atomix::collections::register(atomix::resource::Registry::new()));
        self.running[server] = Some(Server::start(options, Arc::new(port), storage, machine).await?);
        Ok(())
    }

    /// Stops a server, in good order or at once. When the call returns, the server does not use its directory
    /// any more.
    pub(super) async fn stop(&mut self, server: usize, in_good_order: bool) -> Result<()> {
        let stopped = self.running[server].take().ok_or("it is down already")?;
        let hangs = format!("{} does not stop", address(server));
        if in_good_order {
            return timeout(WAIT, stopped.shutdown()).await.context(hangs)?.context(address(server));
        }
        drop(stopped);
        open(self.directory(server)).await.context(hangs).map(drop)
    }

    /// Checks that a server has not stopped by itself.
    pub(super) async fn check_runs(&self, server: usize) -> Result<()> {
        let failed = self.running[server].as_ref().ok_or("it is down")?.failed();
        let Ok(reason) = timeout(Duration::ZERO, failed).await else { return Ok(()) };
        bail!("{} has stopped: {reason}", address(server))
    }

    /// Returns the last status of a server.
    pub(super) fn status(&self, server: usize) -> Status {
        self.running[server].as_ref().map(Server::status).unwrap_or_default()
    }

    /// Waits for a server's next status.
    pub(super) async fn fresh_status(&self, server: usize) -> Result<Status> {
        let mut statuses = self.running[server].as_ref().ok_or("it is down")?.statuses();
        statuses.borrow_and_update();
        timeout(WAIT, statuses.changed()).await.context(format!("no status of {}", address(server)))??;
        Ok(statuses.borrow().clone())
    }

    /// Waits until a server's status is as expected, and returns it. `what` describes a server for which it
    /// is not.
    pub(super) async fn until(
        &self,
        server: usize,
        what: &str,
        holds: impl Fn(&Status) -> bool,
    ) -> Result<Status> {
        let running = self.running[server].as_ref().ok_or("it is down")?;
        let mut statuses = running.statuses();
        let problem = tokio::select! {
            biased;
            Ok(status) = statuses.wait_for(holds) => return Ok(status.clone()),
            reason = running.failed() => format!("it has stopped: {reason}"),
            () = tokio::time::sleep(WAIT) => format!("after {WAIT:?}: {:?}", running.status()),
        };
        bail!("{}: {what}: {problem}", address(server))
    }

    /// Waits for a leader.
    pub(super) async fn leader(&self) -> Result<usize> {
        wait_for("a leader", || self.leads()).await
    }

    /// Returns the leader of the latest term.
    pub(super) fn leads(&self) -> Option<usize> {
        let statuses: Vec<Status> = (0..SERVERS).map(|server| self.status(server)).collect();
        let latest = statuses.iter().map(|status| status.term).max()?;
        statuses.iter().position(|status| status.role == "leader" && status.term == latest)
    }
}

/// Opens a directory. Waits while a stopping server still uses it.
async fn open(directory: PathBuf) -> Result<FolderDisk> {
    let begin = Instant::now();
    loop {
        let directory = directory.clone();
        match tokio::task::spawn_blocking(|| FolderDisk::open(directory)).await? {
            Err(StorageError::InUse(_)) if begin.elapsed() < WAIT => tokio::time::sleep(POLL).await,
            opened => return Ok(opened?),
        }
    }
}
