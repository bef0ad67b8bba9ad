//! `cargo xtask bench quota`: checks that servers use at most three times `max-state-memory`.
//!
//! For each kind of [`Data`], clients fill a new three-server cluster until the quota rejects their writes,
//! and the servers take snapshots. A follower is then killed. It restarts from its own snapshot, and has to
//! install the leader's snapshot while it still holds that state. Finally, the leader is killed and
//! restarted.
//!
//! The kernel enforces the memory limit through `RLIMIT_DATA`, which needs no privileges. That limit counts
//! all private writable memory, even if it isn't resident, so it is stricter than a container's limit.

mod data;

use std::time::Duration;

use atomix::Atomix;
use atomix_cli::cluster::{Cluster, until};
use atomix_cli::table::Table;
use clap::ValueEnum;
use futures_util::future::try_join_all;
use harness::server;
use harness::task::{End, Result};

use self::data::Data;
use crate::measure::machine::{counter, mib, resident_mib};

/// Longest wait for one step.
const PATIENCE: Duration = Duration::from_secs(300);
/// Bytes of the value whose overwrites make the log grow at the quota.
const BALLAST: usize = 900_000;
/// Maximum number of overwrites until a snapshot.
const OVERWRITES: usize = 3_000;
/// Clients that fill the cluster, and steps in flight of each.
const CLIENTS: u32 = 2;
const OUTSTANDING: u32 = 16;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The kinds of data [default: all]
    data: Vec<Data>,
    /// The quota in MiB
    #[arg(long, default_value_t = 256)]
    mib: u64,
}

/// Three servers under a limit.
struct Servers {
    cluster: Cluster,
    limit: u64,
    /// Maximum number of resident MiB that any of their processes has had.
    peak: f64,
}

pub(crate) async fn run(options: &Options) -> Result<End> {
    let limit = 3 * (options.mib << 20);
    println!(
        "quota: three servers, max-state-memory {} MiB, each limited to {} MiB",
        options.mib,
        mib(limit)
    );
    let mut table = Table::new([
        "data",
        "estimate, MiB",
        "state_bytes, MiB",
        "when filled, MiB",
        "after a restart, MiB",
        "peak, MiB",
    ]);
    let quota = format!("{}MiB", options.mib);
    // A busy machine must not cause elections.
    let flags = ["--max-state-memory", &quota, "--election-timeout", "3s..6s"];
    let mut has_passed = true;
    for data in if options.data.is_empty() { Data::value_variants() } else { &options.data } {
        let name = data.to_possible_value().ok_or("the data have no name")?.get_name().to_owned();
        let cluster = Cluster::prepare(&crate::server_binary()?, 3, &flags)?;
        let mut servers = Servers { cluster, limit, peak: 0.0 };
        let measured = servers.measure(*data).await;
        match server::stop(servers.cluster, measured).await {
            Ok(figures) => {
                let [estimate, bytes, filled, restarted, peak] = figures.map(|figure| format!("{figure:.0}"));
                println!("{name}: peak of {peak} MiB");
                table.row([name, estimate, bytes, filled, restarted, peak]);
            }
            Err(problem) => {
                println!("{name}: FAILED: {problem}");
                has_passed = false;
            }
        }
    }
    println!("{table}");
    Ok(has_passed.into())
}

impl Servers {
    /// Returns the figures of one row.
    async fn measure(&mut self, data: Data) -> Result<[f64; 5]> {
        (0..3).try_for_each(|server| self.start(server))?;
        let atomix = self.client().await?;
        overwrite(&atomix).await?;
        try_join_all((0..CLIENTS).map(|client| self.fill(data, client))).await?;
        let leader = self.cluster.leader(PATIENCE).await?;
        let report = atomix.doctor().examine().await?;
        let gauge = |name| report.servers.iter().filter_map(|server| server.gauges.get(name)).max().copied();
        let estimate = mib(gauge("state_memory_bytes").ok_or("no server tells its memory")?);
        let bytes = mib(gauge("state_bytes").unwrap_or(0));
        let filled = resident_mib(self.pid(leader)?)?;

        let follower = (leader + 1) % 3;
        self.write_until_snapshots(&atomix, follower, 2).await?;
        self.kill(follower).await?;
        // The leader keeps the log behind the older of two snapshots.
        self.write_until_snapshots(&atomix, leader, 3).await?;
        self.start(follower)?;
        self.cluster.caught_up(follower, PATIENCE).await?;
        let status = self.cluster.status(follower).await.ok_or("the follower does not answer")?;
        ensure!(status.counters.snapshots_installed > 0, "the follower has needed no snapshot");

        self.kill(leader).await?;
        self.start(leader)?;
        self.cluster.caught_up(leader, PATIENCE).await?;
        let restarted = resident_mib(self.pid(leader)?)?;
        overwrite(&self.client().await?).await?;
        for server in 0..3 {
            self.kill(server).await?;
        }
        ensure!(self.peak <= mib(self.limit), "a server had {:.0} MiB", self.peak);
        Ok([estimate, bytes, filled, restarted, self.peak])
    }

    fn start(&mut self, server: usize) -> Result<()> {
        Ok(self.cluster.start_server_under(server, &["prlimit", &format!("--data={}", self.limit)])?)
    }

    /// Notes the peak of a server, and kills it. Fails if it has ended by itself.
    async fn kill(&mut self, server: usize) -> Result<()> {
        let kib = counter(format!("/proc/{}/status", self.pid(server)?), "VmHWM");
        self.peak = self.peak.max(mib(kib.map_err(|_| format!("server {server} has ended"))? << 10));
        Ok(self.cluster.kill(server).await?)
    }

    fn pid(&self, server: usize) -> Result<u32> {
        Ok(self.cluster.pid(server).ok_or("the server has ended")?)
    }

    async fn client(&self) -> Result<Atomix> {
        self.cluster.leader(PATIENCE).await?;
        let builder = Atomix::builder().session_timeout(Duration::from_secs(60)).operation_timeout(PATIENCE);
        Ok(builder.connect(self.cluster.addresses()).await?)
    }

    /// Adds data until the quota refuses.
    async fn fill(&self, data: Data, client: u32) -> Result<()> {
        let atomix = self.client().await?;
        let write = async |place: u32| -> Result<()> {
            for step in (client * OUTSTANDING + place..u32::MAX).step_by((CLIENTS * OUTSTANDING) as usize) {
                match data.add(&atomix, step).await {
                    Err(error) if error.to_string().contains("max-state-memory") => break,
                    added => added?,
                }
            }
            Ok(())
        };
        try_join_all((0..OUTSTANDING).map(write)).await?;
        Ok(atomix.close().await?)
    }

    /// Overwrites one value until a server has finished this many further snapshots.
    async fn write_until_snapshots(&self, atomix: &Atomix, server: usize, snapshots: u64) -> Result<()> {
        let taken = async || {
            let look = async || Some(self.cluster.status(server).await?.counters.snapshots_taken);
            until("a status", PATIENCE, look).await
        };
        let goal = taken().await? + snapshots;
        for _ in 0..OVERWRITES {
            overwrite(atomix).await?;
            if taken().await? >= goal {
                return Ok(());
            }
        }
        Err(format!("server {server} takes no snapshots").into())
    }
}

async fn overwrite(atomix: &Atomix) -> Result<()> {
    Ok(atomix.value::<String>("/ballast").await?.set(&"x".repeat(BALLAST)).await?)
}
