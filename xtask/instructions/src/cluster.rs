//! Runs a three-server cluster under callgrind. Dropping the cluster kills the servers and removes their
//! files.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;
use std::{env, future, thread};

use atomix::{Replica, Status, cluster_status};
use harness::command::pass;
use harness::task::Result;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::callgrind::{self, Counter, Profile};
use crate::load::{self, Load};

const MEMBERS: usize = 3;
/// Callgrind slows a server down, and stops it while it writes a profile.
const HEARTBEAT: Duration = Duration::from_millis(500);
const ELECTION_TIMEOUT: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(8)];
/// Work that time triggers, and that would count for more on a busy machine: publishing the status, and verifying
/// the stored data. Comparisons of the copies are switched off. Snapshots don't count either: servers take them
/// early if their volume is nearly full, and one costs as much as 1,500 writes.
const NOT_COUNTED: &[&str] = &[
    "atomix_server::driver::Driver::publish",
    "*StorageReader>::scrub",
    "<atomix_session::server::table::snapshot::Source as *>::write_to",
];
const POLL: Duration = Duration::from_millis(100);
const MAX_POLLS: usize = 1_200;

/// The flags of a member. `atomix serve` has them too.
#[derive(clap::Args)]
pub(crate) struct Member {
    #[arg(long)]
    listen: String,
    #[arg(long, value_delimiter = ',')]
    bootstrap: Vec<String>,
    #[arg(long)]
    data_dir: PathBuf,
}

impl Member {
    pub(crate) fn serve(&self) -> Result<()> {
        let [shortest, longest] = ELECTION_TIMEOUT;
        let builder = Replica::builder(self.listen.as_str()).data_dir(&self.data_dir);
        let builder =
            builder.heartbeat(HEARTBEAT).election_timeout(shortest, longest).compare_interval(Duration::ZERO);
        load::runtime()?.block_on(async {
            let _replica = builder.bootstrap(self.bootstrap.clone()).await?;
            future::pending().await
        })
    }
}

pub(crate) struct Cluster {
    runtime: Runtime,
    addresses: Vec<String>,
    children: Vec<Child>,
    counters: Vec<Counter>,
    leader: usize,
    term: u64,
    folder: TempDir,
}

impl Cluster {
    /// Starts the members, and fills the map. Without `atomix`, they are processes of this program.
    pub(crate) fn start(atomix: Option<&Path>) -> Result<Self> {
        let listeners: Vec<_> = (0..MEMBERS).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
        let addresses = listeners.into_iter().map(|listener| Ok(listener?.local_addr()?.to_string()));
        let mut cluster = Cluster {
            runtime: load::runtime()?,
            addresses: addresses.collect::<Result<_>>()?,
            children: Vec::new(),
            counters: Vec::new(),
            leader: 0,
            term: 0,
            folder: TempDir::with_prefix("instructions-")?,
        };
        (0..MEMBERS).try_for_each(|member| cluster.spawn(member, atomix))?;
        let leads = |status: &Status| status.server.is_some() && status.leader == status.server;
        let statuses = cluster.wait_until("elect a leader", |statuses| statuses.iter().any(leads))?;
        cluster.leader = statuses.iter().position(leads).ok_or("no leader")?;
        cluster.term = statuses[cluster.leader].term.0;
        cluster.runtime.block_on(load::fill(&cluster.addresses[cluster.leader]))?;
        // These profiles have the start and the fill.
        cluster.profiles()?;
        Ok(cluster)
    }

    fn spawn(&mut self, member: usize, atomix: Option<&Path>) -> Result<()> {
        let folder = self.folder.path().join(member.to_string());
        fs::create_dir(&folder)?;
        let program = atomix.map_or_else(env::current_exe, |atomix| Ok(atomix.into()))?;
        let mut command = callgrind::without(NOT_COUNTED, &program, &folder);
        command.args([
            "serve",
            "--listen",
            &self.addresses[member],
            "--bootstrap",
            &self.addresses.join(","),
        ]);
        command.arg("--data-dir").arg(folder.join("data"));
        if atomix.is_some() {
            let [shortest, longest] = ELECTION_TIMEOUT;
            command.arg(format!("--heartbeat={HEARTBEAT:?}"));
            command.arg(format!("--election-timeout={shortest:?}..{longest:?}"));
        }
        self.children.push(command.stderr(File::create(folder.join("log"))?).spawn()?);
        self.counters.push(Counter::new(folder));
        Ok(())
    }

    /// Runs a load. Returns the profiles of the leader, of a follower and of the client.
    pub(crate) fn count(&mut self, load: Load) -> Result<[Profile; 3]> {
        let folder = self.folder.path();
        let mut client = callgrind::only(load::COUNTED, &env::current_exe()?, folder);
        pass(client.args(["load", &self.addresses[self.leader], &load.to_string()]))?;
        let client = Profile::of_ended(folder)?;
        let [leader, follower] = self.profiles()?;
        Ok([leader, follower, client])
    }

    /// Takes the profiles of the leader and of a follower, once all members have applied what is committed.
    fn profiles(&mut self) -> Result<[Profile; 2]> {
        let leader = self.leader;
        let statuses = self.wait_until("apply all entries", |statuses| {
            statuses.iter().all(|status| status.applied_index >= statuses[leader].commit_index)
        })?;
        let is_same_term = statuses[leader].term.0 == self.term;
        ensure!(is_same_term, "an election has spoilt the counts; repeat this on a machine with less load");
        Ok([self.counters[leader].take()?, self.counters[(leader + 1) % MEMBERS].take()?])
    }

    fn wait_until(&self, goal: &str, is_reached: impl Fn(&[Status]) -> bool) -> Result<Vec<Status>> {
        for _ in 0..MAX_POLLS {
            let statuses =
                self.addresses.iter().map(|address| self.runtime.block_on(cluster_status(address)));
            match statuses.collect::<Result<Vec<_>, _>>() {
                Ok(statuses) if is_reached(&statuses) => return Ok(statuses),
                _ => thread::sleep(POLL),
            }
        }
        let log = fs::read_to_string(self.folder.path().join("0/log"))?;
        bail!("the members do not {goal}; the first one has logged: {log}")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            _ = child.kill();
            _ = child.wait();
        }
    }
}
