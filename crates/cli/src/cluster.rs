//! A cluster of server processes on the local machine, for the demo, tests and benchmarks.
//!
//! The processes and their files are cleaned up even if the process that owns the cluster is killed. Each
//! server exits when its standard input closes.
//!
//! The servers keep their data in one temporary directory, which a separate guard process creates and
//! removes. The guard's standard input is a pipe whose other end is held by the owner and, as their standard
//! output, by all servers. The pipe therefore closes when the last of them exits, which tells the guard to
//! remove the directory.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, PipeWriter};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use atomix::{MemberKind, Status};
use rustix::process::{Signal, kill_process};
use tokio::process::{Child, Command};

use crate::client::credentials;
use crate::client::session::POLL;
use crate::exit::{Failure, Result, ensure, failure, try_write};
use crate::operations::status;
use crate::server::config;
use crate::signals;

/// How long to wait for a server's status.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest pause between two calls in [`until`].
const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// The lowest port to assign to a server. Server ports are kept below the ephemeral port range. Otherwise, a
/// client that connects to a stopped server could be assigned that server's port as its source port, and end
/// up connecting to itself.
const FIRST_PORT: u16 = 10_000;

/// A cluster of server processes on the local machine.
///
/// The methods identify each server by its index, starting at zero.
#[derive(Debug)]
pub struct Cluster {
    executable: PathBuf,
    options: Vec<String>,
    root: PathBuf,
    /// The directory that contains the servers' data directories.
    data: PathBuf,
    lease: PipeWriter,
    guard: Child,
    servers: Vec<Server>,
}

#[derive(Debug)]
struct Server {
    address: String,
    /// The server's actual listening address, if a proxy listens on `address` in its place.
    behind_proxy: Option<String>,
    /// The `atomix serve` arguments that tell the server how to find its cluster: `--bootstrap`, `--join` or
    /// `--seeds`.
    entry: Vec<String>,
    process: Option<Child>,
}

/// The way in which an additional server enters the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The server waits until it is added with `atomix member add`.
    Waits,
    /// The server joins automatically, with the given role.
    Joins(MemberKind),
}

impl Cluster {
    /// Starts a cluster of `servers` processes from the given `atomix` executable, passing `options` to each
    /// `atomix serve` command.
    ///
    /// # Errors
    /// Returns an error if the operating system can't provide a process, a directory or a port.
    pub fn start(executable: &Path, servers: usize, options: &[&str]) -> io::Result<Self> {
        let mut cluster = Self::prepare(executable, servers, options)?;
        (0..servers).try_for_each(|server| cluster.start_server(server))?;
        Ok(cluster)
    }

    /// Sets up a cluster without starting any of its servers. The arguments are the same as for
    /// [`Cluster::start`].
    ///
    /// # Errors
    /// Returns an error if the operating system can't provide a process, a directory or a port.
    pub fn prepare(executable: &Path, servers: usize, options: &[&str]) -> io::Result<Self> {
        Self::prepare_at(executable, free_addresses(servers)?, options)
    }

    /// Sets up a cluster with the given server addresses, without starting any of its servers.
    ///
    /// Use this instead of [`Cluster::prepare`] with existing data directories, because a data directory
    /// records the addresses of its cluster's servers.
    ///
    /// # Errors
    /// Returns an error if the operating system can't provide a process or a directory.
    pub fn prepare_at(executable: &Path, addresses: Vec<String>, options: &[&str]) -> io::Result<Self> {
        let (reader, lease) = io::pipe()?;
        let (output, guards_output) = io::pipe()?;
        let guard = Command::new(executable)
            .arg("guard")
            .arg(std::env::temp_dir())
            .stdin(reader)
            .stdout(guards_output)
            .process_group(0)
            .spawn()?;
        // If the guard process couldn't create the temporary directory, it has already printed the reason.
        let missing = || io::Error::other("couldn't create a temporary directory for the servers' data");
        let root = PathBuf::from(BufReader::new(output).lines().next().ok_or_else(missing)??);
        let entry = ["--bootstrap".to_owned(), addresses.join(",")].to_vec();
        let server = |address| Server { address, behind_proxy: None, entry: entry.clone(), process: None };
        let servers = addresses.into_iter().map(server).collect();
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let executable = executable.into();
        let data = root.clone();
        Ok(Cluster { executable, options, root, data, lease, guard, servers })
    }

    /// Places the data directories in `folder`, for example to use a different disk. You must remove the
    /// directories yourself.
    pub fn keep_data_in(&mut self, folder: &Path) {
        self.data = folder.into();
    }

    /// Sets the executable for servers that are started from now on. Running servers aren't affected.
    pub fn set_executable(&mut self, executable: &Path) {
        self.executable = executable.into();
    }

    /// Puts a server behind a proxy. The next time the server starts, it listens on `listen`, which leaves
    /// its advertised address free for the proxy.
    pub fn put_behind_proxy(&mut self, server: usize, listen: String) {
        self.servers[server].behind_proxy = Some(listen);
    }

    /// Starts an additional server that knows the addresses of the existing ones, and returns its index.
    ///
    /// # Errors
    /// Returns an error if the operating system can't provide a process or a port.
    pub fn add_server(&mut self, entry: Entry) -> io::Result<usize> {
        let address = free_addresses(1)?.remove(0);
        let others = self.addresses().join(",");
        let entry: &[&str] = match entry {
            Entry::Waits => &["--bootstrap", &format!("{others},{address}")],
            Entry::Joins(kind) => &["--join", &others, "--as", status::kind_in_words(kind)],
        };
        let entry = entry.iter().map(|argument| (*argument).to_owned()).collect();
        self.servers.push(Server { address, behind_proxy: None, entry, process: None });
        let server = self.servers.len() - 1;
        self.start_server(server)?;
        Ok(server)
    }

    /// Starts a server with `--seeds`, using the running servers and the server itself as the seeds. To add a
    /// new server, pass the current number of servers as the index.
    pub(crate) fn start_from_seeds(&mut self, server: usize) -> io::Result<()> {
        if server == self.size() {
            let address = free_addresses(1)?.remove(0);
            self.servers.push(Server { address, behind_proxy: None, entry: Vec::new(), process: None });
        }
        let seeds =
            self.servers.iter().filter(|other| other.process.is_some()).chain([&self.servers[server]]);
        let seeds = Vec::from_iter(seeds.map(|seed| seed.address.as_str())).join(",");
        self.servers[server].entry = vec!["--seeds".into(), seeds];
        self.start_server(server)
    }

    /// Starts a server that isn't currently running, using its usual arguments.
    ///
    /// # Errors
    /// Returns an error if the process can't be started.
    pub fn start_server(&mut self, server: usize) -> io::Result<()> {
        self.start_server_under(server, &[])
    }

    /// Starts a server through a wrapper program.
    ///
    /// `program` contains the wrapper and its arguments, to which the server's command line is appended. The
    /// wrapper must replace itself with the server by calling `exec`.
    ///
    /// # Errors
    /// Returns an error if the process can't be started.
    pub fn start_server_under(&mut self, server: usize, program: &[&str]) -> io::Result<()> {
        let line: Vec<&Path> = program.iter().map(Path::new).chain([self.executable.as_path()]).collect();
        let Server { address, behind_proxy, .. } = &self.servers[server];
        let process = config::unconfigured(line[0])
            .args(&line[1..])
            .args(["serve", "--exit-with-stdin", "--listen", behind_proxy.as_ref().unwrap_or(address)])
            .args(behind_proxy.iter().flat_map(|_| ["--advertise", address]))
            .args(&self.servers[server].entry)
            .arg("--data-dir")
            .arg(self.directory(server))
            .args(&self.options)
            .stdin(Stdio::piped())
            .stdout(Stdio::from(self.lease.try_clone()?))
            .stderr(File::options().create(true).append(true).open(self.log(server))?)
            // Give the server its own process group. Ctrl-C in a terminal signals a whole group, but only the
            // process that started the cluster should receive the signal.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        self.servers[server].process = Some(process);
        Ok(())
    }

    /// Returns the number of servers, including those that aren't running.
    #[must_use]
    pub fn size(&self) -> usize {
        self.servers.len()
    }

    /// Returns the addresses of all servers.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.servers.iter().map(|server| server.address.clone()).collect()
    }

    /// Returns the data directory of a server.
    #[must_use]
    pub fn directory(&self, server: usize) -> PathBuf {
        self.data.join(format!("server-{}", server + 1))
    }

    /// Returns the path of the file that collects a server's standard error across all its runs.
    #[must_use]
    pub fn log(&self, server: usize) -> PathBuf {
        self.root.join(format!("server-{}.log", server + 1))
    }

    /// Returns the process ID of a server, or `None` if the server isn't running.
    #[must_use]
    pub fn pid(&self, server: usize) -> Option<u32> {
        self.servers[server].process.as_ref().and_then(Child::id)
    }

    /// Returns the process IDs of all running servers.
    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        (0..self.size()).filter_map(|server| self.pid(server)).collect()
    }

    /// Returns a description of a server's exit status if the server exited by itself.
    ///
    /// Returns `None` if the server is still running, or if it was stopped with [`Cluster::kill`].
    pub fn has_ended(&mut self, server: usize) -> Option<String> {
        let ended = self.servers[server].process.as_mut()?.try_wait();
        ended.map_or_else(|error| Some(error.to_string()), |status| status.map(|status| status.to_string()))
    }

    /// Kills a server and waits for it to exit.
    ///
    /// # Errors
    /// Returns an error if the operating system fails to kill or wait for the process.
    pub async fn kill(&mut self, server: usize) -> io::Result<()> {
        let Some(mut process) = self.servers[server].process.take() else { return Ok(()) };
        // Only kill the process if it hasn't already exited.
        if process.try_wait()?.is_none() { process.kill().await } else { Ok(()) }
    }

    /// Kills all servers and waits for them to exit.
    ///
    /// # Errors
    /// Returns an error if the operating system fails to kill or wait for a process.
    pub async fn kill_all(&mut self) -> io::Result<()> {
        for server in 0..self.size() {
            self.kill(server).await?;
        }
        Ok(())
    }

    /// Sends a signal to a running server.
    ///
    /// # Errors
    /// Returns an error if the server isn't running, or if the signal can't be sent.
    pub fn signal(&self, server: usize, signal: Signal) -> io::Result<()> {
        let process = self.servers[server].process.as_ref();
        let process = process.ok_or_else(|| io::Error::other("the server is not running"))?;
        Ok(kill_process(signals::pid(process)?, signal)?)
    }

    /// Waits for a server to exit by itself, and returns its exit code.
    ///
    /// Returns `None` if the server was terminated by a signal or wasn't running.
    ///
    /// # Errors
    /// Returns an error if the server doesn't exit in the time given by `within`.
    pub async fn ended(&mut self, server: usize, within: Duration) -> Result<Option<i32>> {
        let Some(mut process) = self.servers[server].process.take() else { return Ok(None) };
        // `wait` would close the child's standard input, which makes the server exit, so keep it open here.
        let _stdin = process.stdin.take();
        Ok(in_time(&format!("server {} to exit", server + 1), within, process.wait()).await??.code())
    }

    /// Returns the status of a server, or `None` if the server doesn't respond.
    pub async fn status(&self, server: usize) -> Option<Status> {
        let tcp = credentials::plain_transport().ok().filter(|_| self.servers[server].process.is_some())?;
        status::query_one(&tcp, &self.servers[server].address, STATUS_TIMEOUT).await.ok()
    }

    /// Returns the status of each server, with `None` for servers that aren't running or don't respond.
    pub async fn statuses(&self) -> Vec<Option<Status>> {
        let Ok(tcp) = credentials::plain_transport() else { return vec![None; self.size()] };
        let answers =
            status::query(&tcp, &self.addresses(), STATUS_TIMEOUT).await.into_iter().zip(&self.servers);
        answers.map(|(answer, server)| answer.status.ok().filter(|_| server.process.is_some())).collect()
    }

    /// Waits until the cluster has a leader, and returns the leader's index.
    ///
    /// The leader must be in the newest term that any running server knows, and a majority of its voters must
    /// be following it.
    ///
    /// # Errors
    /// Returns an error if there is no such leader in the time given by `within`.
    pub async fn leader(&self, within: Duration) -> Result<usize> {
        until("a leader", within, async || followed_leader(&self.statuses().await)).await
    }

    /// Waits until a server has applied all entries that the leader had committed when this method was
    /// called.
    ///
    /// # Errors
    /// Returns an error if the server doesn't catch up in time.
    pub async fn caught_up(&self, server: usize, within: Duration) -> Result {
        let leader = self.leader(within).await?;
        let goal = until("the leader's status", within, async || self.status(leader).await).await?;
        let reached = async || (self.status(server).await?.applied_index >= goal.commit_index).then_some(());
        until(&format!("server {} to catch up", server + 1), within, reached).await
    }

    /// Kills all servers, and waits until the guard process has removed their files.
    ///
    /// # Errors
    /// Returns an error if a process can't be killed, if the guard doesn't exit, or if the files can't be
    /// removed.
    pub async fn stop(mut self) -> Result {
        self.kill_all().await?;
        drop(self.lease);
        let _ = in_time("the cleanup process to exit", Duration::from_secs(10), self.guard.wait()).await?;
        ensure(!self.root.exists(), format!("{} could not be removed", self.root.display()))
    }
}

/// Returns the index of the leader, provided that a majority of the voters follow it and no server has seen a
/// newer term.
fn followed_leader(statuses: &[Option<Status>]) -> Option<usize> {
    let known = || statuses.iter().flatten();
    let leader = known().find(|status| status.role == "leader")?;
    let voters =
        leader.members.iter().filter(|member| matches!(member.kind, MemberKind::Voter | MemberKind::Leaving));
    let voters: Vec<_> = voters.map(|voter| voter.incarnation).collect();
    let followers = known().filter(|status| status.leader == leader.server && status.term == leader.term);
    let votes = followers.filter(|status| voters.contains(&status.incarnation)).count();
    let is_followed = votes > voters.len() / 2 && known().all(|status| status.term <= leader.term);
    statuses.iter().position(|status| status.as_ref() == Some(leader)).filter(|_| is_followed)
}

/// Runs the guard process, which creates a temporary directory, prints its path, and removes the directory
/// when standard input closes.
///
/// The cluster's owner doesn't create the directory itself, because it would leave the directory behind if it
/// were killed before it started the guard.
pub(crate) async fn guard(place: &Path) -> Result {
    let directory = tempfile::Builder::new().prefix("atomix-").tempdir_in(place)?.keep();
    // This write fails if the process that started the guard has already exited. Ignore the error, because we
    // still have to remove the directory.
    let _ = try_write(format!("{}\n", directory.display()).as_bytes());
    signals::stdin_closed().await;
    match fs::remove_dir_all(&directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|error| failure!("can't remove {}: {error}", directory.display())),
    }
}

/// Calls `look` repeatedly until it returns `Some`, and returns the value.
///
/// The pauses between the calls grow to a tenth of a second, because a call often starts a process or queries
/// servers. Don't use this function to measure how long something takes.
///
/// # Errors
/// Returns an error that mentions `what` if there is still no value after the time given by `within`.
pub async fn until<T>(what: &str, within: Duration, mut look: impl AsyncFnMut() -> Option<T>) -> Result<T> {
    let begin = Instant::now();
    loop {
        match look().await {
            Some(found) => return Ok(found),
            None if begin.elapsed() > within => return Err(late(what, within)),
            None => tokio::time::sleep((begin.elapsed() / 4).clamp(POLL, LONGEST_PAUSE)).await,
        }
    }
}

/// Waits for `future`, and returns an error that mentions `what` if it takes longer than `within`.
pub(crate) async fn in_time<F: Future>(what: &str, within: Duration, future: F) -> Result<F::Output> {
    tokio::time::timeout(within, future).await.map_err(|_| late(what, within))
}

/// Returns the error for a wait that timed out.
fn late(what: &str, within: Duration) -> Failure {
    failure!(Unreachable, "timed out after waiting {} ms for {what}", within.as_millis())
}

/// Returns `wanted` free loopback addresses for servers that this process starts. Each call returns new
/// addresses.
///
/// On Linux, where all of 127.0.0.0/8 is loopback, each process uses a different IP address. That prevents a
/// process from reaching another process's servers, even while its own servers are stopped. On macOS, only
/// 127.0.0.1 is available.
///
/// # Errors
/// Returns an error if there aren't enough free ports.
pub fn free_addresses(wanted: usize) -> io::Result<Vec<String>> {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let ephemeral = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let end = ephemeral.split_whitespace().next().and_then(|first| first.parse().ok());
    let [_, b, c, d] = std::process::id().to_be_bytes();
    let host = if cfg!(target_os = "linux") { Ipv4Addr::new(127, b, c, d) } else { Ipv4Addr::LOCALHOST };
    let ports = end.filter(|end| *end > FIRST_PORT).unwrap_or(32_768) - FIRST_PORT;
    let free: Vec<String> = (0..ports)
        .map(|_| FIRST_PORT + TAKEN.fetch_add(1, Ordering::Relaxed) % ports)
        .map(|port| SocketAddrV4::new(host, port))
        .filter(|address| TcpListener::bind(address).is_ok())
        .map(|address| address.to_string())
        .take(wanted)
        .collect();
    if free.len() < wanted { Err(io::Error::other("no free ports on loopback")) } else { Ok(free) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_addresses_differ() {
        let mut addresses = [free_addresses(5).expect("ports"), free_addresses(5).expect("ports")].concat();
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), 10);
    }
}
