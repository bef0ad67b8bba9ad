//! The member processes of one system. Dropping a cluster kills them and removes their files.

use std::fs::{self, File};
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Instant;

use harness::task::Result;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::peers::system::{Kind, Ports, System, address};

/// Ports below the ephemeral range, so that no outgoing connection takes one before its member listens.
const PORTS: Range<u16> = 12_000..32_000;
/// The type that `statfs` reports for a file system in memory.
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

pub(crate) struct Cluster<'a> {
    system: &'a System,
    ports: Vec<Ports>,
    children: Vec<Child>,
    folder: TempDir,
    /// Time just before the first member was started.
    pub(crate) started: Instant,
}

impl<'a> Cluster<'a> {
    /// Starts fresh members with their files below `data`. Does not wait for them.
    pub(crate) fn start(system: &'a System, members: usize, data: &Path) -> Result<Self> {
        let folder = TempDir::with_prefix_in("peer-bench-", data)?;
        if rustix::fs::statfs(data)?.f_type == TMPFS {
            let advice = "pass --data with a folder on a disk";
            return Err(format!("{} is in memory; {advice}", data.display()).into());
        }
        // These members must not wait for the removal of the previous cluster's files.
        File::open(folder.path())?.sync_all()?;
        let ports = |_| {
            Ok(Ports { client: free_port()?, peer: free_port()?, election: free_port()?, http: free_port()? })
        };
        let ports = (0..members).map(ports).collect::<Result<_>>()?;
        let mut cluster = Cluster { system, ports, children: Vec::new(), folder, started: Instant::now() };
        cluster.restart()?;
        Ok(cluster)
    }

    /// Kills all members with SIGKILL, and starts them on the same files.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.kill();
        self.started = Instant::now();
        for member in 0..self.ports.len() {
            let folder = self.folder_of(member);
            fs::create_dir_all(&folder)?;
            let output = File::create(folder.join("output"))?;
            let mut command = self.system.command(member, &self.ports, &folder)?;
            self.children
                .push(command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn()?);
        }
        Ok(())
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

/// Returns a new port each time, so that clients of an earlier cluster do not reach a later one.
fn free_port() -> Result<u16> {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let first = (std::process::id() as u16).wrapping_mul(997);
    let next = |_| {
        PORTS.start + first.wrapping_add(TAKEN.fetch_add(1, Ordering::Relaxed)) % (PORTS.end - PORTS.start)
    };
    Ok(PORTS.map(next).find(|port| TcpListener::bind(address(*port)).is_ok()).ok_or("no free port")?)
}
