//! Client processes that a run kills and starts again. Each is this program, with other arguments.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use atomix::Atomix;
use atomix_cli::cluster::Cluster;

use crate::Result;

/// Longest time without progress.
pub(crate) const STALL: Duration = Duration::from_secs(120);
/// The tasks of a killed client return after this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Clients {
    arguments: Vec<String>,
    /// Each process with the thread that reads its output. The oldest is first.
    running: Vec<(Child, JoinHandle<()>)>,
    /// How often the processes have printed each line.
    lines: Arc<Mutex<BTreeMap<String, u64>>>,
    pub(crate) kills: u64,
}

impl Clients {
    pub(crate) fn start(count: usize, arguments: &[&str]) -> Result<Self> {
        let arguments = arguments.iter().map(|argument| (*argument).into()).collect();
        let mut clients = Clients { arguments, running: Vec::new(), lines: Arc::default(), kills: 0 };
        (0..count).try_for_each(|_| clients.start_one())?;
        Ok(clients)
    }

    fn start_one(&mut self) -> Result {
        let mut command = Command::new(std::env::current_exe()?);
        let mut child = command.args(&self.arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or("the client has no output")?);
        let lines = self.lines.clone();
        let reader = thread::spawn(move || {
            for line in output.lines().map_while(io::Result::ok) {
                *lines.lock().unwrap_or_else(PoisonError::into_inner).entry(line).or_default() += 1;
            }
        });
        self.running.push((child, reader));
        Ok(())
    }

    /// Returns how often the processes have printed a line.
    pub(crate) fn count(&self, line: &str) -> u64 {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner).get(line).copied().unwrap_or(0)
    }

    /// Fails if a process has ended by itself. It has printed the reason.
    pub(crate) fn check(&mut self) -> Result {
        for (child, _) in &mut self.running {
            if let Some(status) = child.try_wait()? {
                return Err(format!("a client has ended: {status}").into());
            }
        }
        Ok(())
    }

    /// Sends SIGKILL to the oldest process, and starts a new one.
    pub(crate) fn replace_oldest(&mut self) -> Result {
        self.kill_oldest()?;
        self.start_one()
    }

    /// Kills all processes. Afterwards, all their lines are counted.
    pub(crate) fn kill_all(&mut self) -> Result {
        (0..self.running.len()).try_for_each(|_| self.kill_oldest())
    }

    fn kill_oldest(&mut self) -> Result {
        self.check()?;
        let (mut child, reader) = self.running.remove(0);
        child.kill()?;
        child.wait()?;
        self.kills += 1;
        Ok(reader.join().map_err(|_| "the reader of a client has panicked")?)
    }
}

/// Makes this client process end when its parent does.
pub(crate) fn end_with_parent() {
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(0);
    });
}

/// Connects a client that outlasts the loss of its session.
pub(crate) async fn connect(servers: &str) -> Result<Atomix> {
    let builder = Atomix::builder().wait_for_recovery().session_timeout(SESSION_TIMEOUT);
    Ok(builder.connect_timeout(STALL).operation_timeout(STALL).connect(servers.split(',')).await?)
}

/// Sends SIGKILL to the leader, and starts it again.
pub(crate) async fn kill_leader(cluster: &mut Cluster) -> Result {
    for server in 0..cluster.size() {
        if let Some(status) = cluster.has_ended(server) {
            let log = std::fs::read_to_string(cluster.log(server))?;
            return Err(format!("server {} has ended: {status}\n{log}", server + 1).into());
        }
    }
    let leader = cluster.leader(STALL).await?;
    cluster.kill(leader).await?;
    Ok(cluster.start_server(leader)?)
}
