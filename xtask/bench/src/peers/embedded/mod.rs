//! `cargo xtask bench embedded`: measures an application that embeds a server.
//!
//! Three instances of the application form a cluster, each in its own process. For comparison, a fourth
//! instance is only a client of that cluster, and a fifth doesn't start Atomix at all.
//!
//! The idle cost is measured first, with an empty map. All five processes run the same executable, so the
//! differences show the memory that a server uses, but not the growth of the executable. The loads then run
//! on one process at a time, with the keys and values of `bench peers`.

pub(crate) mod application;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use harness::task::Result;
use tokio::time::sleep;

use self::application::{Instance, Load, Operation};
use crate::measure::machine::{counter, cpu_micros, resident_mib};
use crate::measure::text;
use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::client::atomix::Atomix;
use crate::peers::cluster::{folder_on_disk, free_port};
use crate::peers::load::{KEYS, VALUE_BYTES, age, and_close, fill};
use crate::peers::machine;
use crate::peers::system::address;

/// The instances that are measured, in the order of the table's columns.
const COLUMNS: [&str; 4] = ["embedded leader", "embedded follower", "client only", "without Atomix"];
/// The column of the instance that doesn't start Atomix, and therefore can't run a load.
const BARE: usize = 3;
/// How long the instances are idle, in units of `--seconds`. Linux reports CPU time in steps of 10 ms, so a
/// short period would be imprecise.
const IDLE_LENGTHS: u32 = 10;
const POLL: Duration = Duration::from_millis(50);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of rounds, each with a new cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each load. The idle cost is measured for ten times as long
    #[arg(long, default_value = "2", value_parser = text::seconds)]
    seconds: Duration,
    /// Number of writes that warm up the log before the first load
    #[arg(long, default_value_t = 700_000, value_name = "WRITES")]
    warm_writes: u64,
    /// Folder on a disk for the servers' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

/// The rows of the result. Each has a title and, for each column, the figures of all rounds.
#[derive(Default)]
struct Table(Vec<(String, [Vec<f64>; COLUMNS.len()])>);

impl Table {
    fn record(&mut self, title: &str, column: usize, figure: f64) {
        let row = self.0.iter().position(|(known, _)| known == title).unwrap_or_else(|| {
            self.0.push((title.into(), Default::default()));
            self.0.len() - 1
        });
        self.0[row].1[column].push(figure);
    }

    fn to_markdown(&self) -> String {
        let head = Vec::from_iter(["row"].into_iter().chain(COLUMNS).map(String::from));
        let rows = self.0.iter().map(|(title, columns)| {
            let cells = columns.iter().map(|rounds| text::cell(rounds));
            std::iter::once(title.clone()).chain(cells).collect()
        });
        text::table(&head, &Vec::from_iter(rows))
    }
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let mut table = Table::default();
    for number in 1..=options.rounds {
        eprintln!("round {number}");
        let folder = folder_on_disk(&options.data)?;
        let mut deployment = Deployment::start(folder.path()).await?;
        deployment.measure_idle(options.seconds, &mut table).await?;
        and_close(deployment.warm_up(options.warm_writes)).await?;
        deployment.measure_loads(options.seconds, &mut table).await?;
        let term = <Atomix>::status(&deployment.leader).await?.term.0;
        ensure!(term == deployment.term, "an election occurred, so the instances may have changed roles");
    }
    println!("\n{}\nMedian (minimum–maximum).\n", table.to_markdown());
    println!("- Machine: {}", machine::describe()?);
    println!("- Rounds: {}, with loads of {:?}", options.rounds, options.seconds);
    Ok(())
}

/// The processes of one round.
struct Deployment {
    /// The instance for each of the [`COLUMNS`].
    measured: [Instance; COLUMNS.len()],
    other_follower: Instance,
    leader: String,
    term: u64,
}

impl Deployment {
    async fn start(folder: &Path) -> Result<Self> {
        let addresses = [free_port()?, free_port()?, free_port()?].map(address);
        let spawn = |server: usize| {
            let data = folder.join(server.to_string());
            Instance::spawn(&["server", &addresses[server], &data.to_string_lossy(), &addresses.join(",")])
        };
        let mut servers = [spawn(0)?, spawn(1)?, spawn(2)?];
        for server in &mut servers {
            server.started().await?;
        }
        let (position, term) = leader_of_voters(&addresses).await?;
        servers.swap(0, position);
        let [leading, following, other_follower] = servers;
        let leader = addresses[position].clone();
        let mut measured =
            [leading, following, Instance::spawn(&["client", &leader])?, Instance::spawn(&["bare"])?];
        for instance in &mut measured {
            instance.started().await?;
        }
        Ok(Deployment { measured, other_follower, leader, term })
    }

    /// Measures all instances at the same time, while the cluster is empty and has no requests.
    async fn measure_idle(&self, unit: Duration, table: &mut Table) -> Result<()> {
        // Don't count the work that follows the cluster's formation.
        sleep(unit).await;
        let pids = self.measured.each_ref().map(Instance::pid);
        let start = Instant::now();
        let before = pids.map(|pid| cpu_micros(&[pid]));
        sleep(IDLE_LENGTHS * unit).await;
        for (column, (pid, before)) in pids.into_iter().zip(before).enumerate() {
            let cpu_ms = (cpu_micros(&[pid])? - before?) / 1e3;
            let threads = counter(format!("/proc/{pid}/status"), "Threads")?;
            table.record("idle: resident memory, MiB", column, resident_mib(pid)?);
            table.record("idle: CPU time, ms/s", column, cpu_ms / start.elapsed().as_secs_f64());
            table.record("idle: threads", column, threads as f64);
        }
        Ok(())
    }

    async fn warm_up(&self, writes: u64) -> Result<()> {
        fill::<Atomix>(std::slice::from_ref(&self.leader), 0..KEYS, VALUE_BYTES, 128).await?;
        age::<Atomix>(&self.leader, writes).await
    }

    /// Runs each load in one instance at a time.
    async fn measure_loads(&mut self, length: Duration, table: &mut Table) -> Result<()> {
        let servers = vec![self.measured[0].pid(), self.measured[1].pid(), self.other_follower.pid()];
        for (operation, name) in [(Operation::Write, "writes"), (Operation::Read, "linearizable reads")] {
            for outstanding in [1, 256] {
                let title = format!("{name}, {outstanding} outstanding");
                for (column, instance) in self.measured[..BARE].iter_mut().enumerate() {
                    let load = Load { operation, outstanding, length, servers: servers.clone() };
                    let report = instance.run(load).await?;
                    eprintln!("{title}, {}: {}", COLUMNS[column], report.details);
                    table.record(&format!("{title}, /s"), column, report.rate);
                    table.record(&format!("{title}, p50 ms"), column, report.p50_ms);
                    table.record(&format!("{title}, p99 ms"), column, report.p99_ms);
                }
            }
        }
        Ok(())
    }
}

/// Waits until every server is a voter and one of them leads. Returns the leader's position and its term.
async fn leader_of_voters(addresses: &[String]) -> Result<(usize, u64)> {
    let deadline = Instant::now() + OPERATION_TIMEOUT;
    loop {
        let mut statuses = Vec::new();
        for address in addresses {
            statuses.push(<Atomix>::status(address).await?);
        }
        let leader = statuses.iter().position(|status| status.role == "leader");
        if let Some(leader) = leader.filter(|_| statuses.iter().all(|status| status.votes)) {
            return Ok((leader, statuses[leader].term.0));
        }
        ensure!(
            Instant::now() < deadline,
            "the servers didn't all become voters within {OPERATION_TIMEOUT:?}"
        );
        sleep(POLL).await;
    }
}
