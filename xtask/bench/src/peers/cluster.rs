//! Runs the server processes of one measured system. Dropping a cluster kills the processes and removes their
//! files.

use std::fs::{self, File};
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use harness::task::Result;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::slow::disk;
use crate::peers::slow::network::Network;
use crate::peers::system::{Kind, Ports, Seat, System, address};

/// Ports below the ephemeral range, so that no outgoing connection takes one before its member listens.
const PORTS: Range<u16> = 12_000..32_000;
/// The type that `statfs` reports for a file system in memory.
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

pub(crate) struct Cluster<'a> {
    system: &'a System,
    ports: Vec<Ports>,
    children: Vec<Child>,
    /// The proxies of a slow cluster.
    network: Option<Network>,
    folder: TempDir,
    /// Time just before the first member was started.
    pub(crate) started: Instant,
    /// Whether the members have written enough for a warm log.
    pub(crate) is_aged: bool,
}

impl<'a> Cluster<'a> {
    /// Starts fresh members with their files below `data`. Does not wait for them.
    pub(crate) fn start(system: &'a System, members: usize, data: &Path) -> Result<Self> {
        Self::start_on(None, system, members, data)
    }

    /// As [`Cluster::start`], with delay on all connections and with slow syncs.
    pub(crate) fn start_slow(system: &'a System, members: usize, data: &Path) -> Result<Self> {
        Self::start_on(Some(Network::new()?), system, members, data)
    }

    fn start_on(
        mut network: Option<Network>,
        system: &'a System,
        members: usize,
        data: &Path,
    ) -> Result<Self> {
        let folder = folder_on_disk(data)?;
        let ports: Vec<Ports> = (0..members).map(|_| free_ports()).collect::<Result<_>>()?;
        if let Some(network) = &mut network {
            for port in (0..).zip(&ports).flat_map(|(member, own)| system.open_ports(member, own)) {
                network.forward(port)?;
            }
        }
        let mut cluster = Cluster {
            system,
            ports,
            children: Vec::new(),
            network,
            folder,
            started: Instant::now(),
            is_aged: false,
        };
        cluster.restart()?;
        Ok(cluster)
    }

    /// Kills all members with SIGKILL, and starts them on the same files.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.kill();
        self.started = Instant::now();
        for member in 0..self.ports.len() {
            let child = self.spawn(member, false)?;
            self.children.push(child);
        }
        Ok(())
    }

    /// Waits for the end of a member that has got a signal, and starts it again.
    pub(crate) async fn restart_member(&mut self, member: usize) -> Result<()> {
        let end = Instant::now() + OPERATION_TIMEOUT;
        while self.children[member].try_wait()?.is_none() {
            ensure!(Instant::now() < end, "member {member} does not end");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.children[member] = self.spawn(member, false)?;
        Ok(())
    }

    pub(crate) fn kind(&self) -> Kind {
        self.system.kind
    }

    /// Starts a learner, and returns its address for clients. First, `announce` gets its address for members.
    pub(crate) async fn add(&mut self, announce: impl AsyncFnOnce(&str) -> Result<()>) -> Result<String> {
        assert!(!self.is_slow(), "a new member gets no proxies");
        let ports = free_ports()?;
        announce(&address(ports.peer)).await?;
        let client = address(ports.client);
        self.ports.push(ports);
        let child = self.spawn(self.children.len(), true)?;
        self.children.push(child);
        Ok(client)
    }

    fn spawn(&self, member: usize, joins: bool) -> Result<Child> {
        let folder = self.folder_of(member);
        fs::create_dir_all(&folder)?;
        let output = File::create(folder.join("output"))?;
        let is_slow = self.is_slow();
        let mut command = self.system.command(&Seat { member, all: &self.ports, is_slow, joins }, &folder)?;
        if is_slow {
            command = disk::slowed(&command, &folder);
        }
        Ok(command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn()?)
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.network.is_some()
    }

    /// Returns how many syncs of each member were delayed so far. Empty unless the cluster is slow.
    pub(crate) fn delayed_syncs(&self) -> Result<Vec<usize>> {
        let members = if self.is_slow() { self.ports.len() } else { 0 };
        (0..members).map(|member| disk::delayed_syncs(&self.folder_of(member))).collect()
    }

    /// Returns the addresses for clients.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.ports.iter().map(|ports| address(ports.client)).collect()
    }

    /// Returns the addresses for callers of the HTTP API.
    pub(crate) fn http_addresses(&self) -> Vec<String> {
        match self.system.kind {
            Kind::Etcd => self.addresses(),
            _ => self.ports.iter().map(|ports| address(ports.http)).collect(),
        }
    }

    /// Returns the address of the etcd gateway of a member that also serves native clients.
    #[cfg(feature = "others")]
    pub(crate) fn etcd_address(&self, member: usize) -> String {
        address(self.ports[member].etcd)
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }

    pub(crate) fn signal(&self, member: usize, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.children[member]), signal)?)
    }

    /// Fails with the end of a member's output if that member has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        for member in 0..self.children.len() {
            if let Some(status) = self.children[member].try_wait()? {
                let output = fs::read(self.folder_of(member).join("output"))?;
                let end = String::from_utf8_lossy(&output[output.len().saturating_sub(1_000)..]);
                return Err(format!("member {member} has ended ({status}): {end}").into());
            }
        }
        Ok(())
    }

    pub(crate) fn folder_of(&self, member: usize) -> PathBuf {
        self.folder.path().join(member.to_string())
    }

    fn kill(&mut self) {
        for mut child in self.children.drain(..) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Creates a temporary folder in `data` for the files of a new cluster. Fails if `data` isn't on a disk.
pub(super) fn folder_on_disk(data: &Path) -> Result<TempDir> {
    let folder = TempDir::with_prefix_in("peer-bench-", data)?;
    if rustix::fs::statfs(data)?.f_type == TMPFS {
        let advice = "pass --data with a folder on a disk";
        return Err(format!("{} is in memory; {advice}", data.display()).into());
    }
    // These members must not wait for the removal of the previous cluster's files.
    File::open(folder.path())?.sync_all()?;
    Ok(folder)
}

fn free_ports() -> Result<Ports> {
    Ok(Ports {
        client: free_port()?,
        peer: free_port()?,
        election: free_port()?,
        http: free_port()?,
        etcd: free_port()?,
    })
}

/// Returns a new port each time, so that clients of an earlier cluster do not reach a later one.
pub(super) fn free_port() -> Result<u16> {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let first = (std::process::id() as u16).wrapping_mul(997);
    let next = |_| {
        PORTS.start + first.wrapping_add(TAKEN.fetch_add(1, Ordering::Relaxed)) % (PORTS.end - PORTS.start)
    };
    Ok(PORTS.map(next).find(|port| TcpListener::bind(address(*port)).is_ok()).ok_or("no free port")?)
}
