//! `cargo xtask bench peers`: compares Atomix with other systems.
//!
//! The systems take turns within each round, so that changes in the machine's speed affect them all equally.

mod members;
mod operations;
mod report;
mod round;
mod row;

use std::path::PathBuf;
use std::time::Duration;

use harness::task::Result;

use crate::measure::text;
use crate::peers::system::{Kind, System};
use crate::peers::{client, machine};
use report::Column;
use round::Round;
use row::Row;

/// Minimum rate of writes with TLS and rules, as a share of the plain rate.
const MIN_SECURE_SHARE: f64 = 0.8;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Rounds, each on fresh members
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each load. Starts and failovers are repeated for twice this time
    #[arg(long, default_value = "3", value_parser = text::seconds)]
    seconds: Duration,
    /// Systems to measure
    #[arg(long, value_delimiter = ',', default_value = "atomix,secure,etcd,zookeeper,floor")]
    systems: Vec<Kind>,
    /// Rows to measure, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Connections over which a load of reads or writes is spread [default: one for every 8 outstanding
    /// operations, but at most 32]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    connections: Option<u16>,
    /// Writes with which Atomix warms up its log, after the row `young`
    #[arg(long, default_value_t = 700_000, value_name = "WRITES")]
    warm_writes: u64,
    /// Rounds of the row `million`, each with one fill and three cold starts
    #[arg(long, default_value_t = 1, value_name = "ROUNDS")]
    million_rounds: u32,
    /// Keys of the row `million`
    #[arg(long, default_value_t = row::MILLION, value_name = "KEYS")]
    million_keys: usize,
    /// Size of the state in the rows `steady`, `snapshot` and `catch-up`
    #[arg(long, default_value_t = 1_024, value_name = "MIB")]
    state_mib: usize,
    /// Clients of the rows `crowd`, `hand-over`, `rolling` and `burst`
    #[arg(long, default_value_t = 10_000, value_name = "CLIENTS")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=10_000))]
    crowd_clients: u16,
    /// Processes over which those clients are spread. With spares, a process needs six open files for each client
    #[arg(long, default_value_t = 1, value_name = "PROCESSES", value_parser = clap::value_parser!(u8).range(1..))]
    crowd_processes: u8,
    /// Session timeout of those clients in all systems [default: 5 for Atomix, 60 for etcd]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(2..=3_600))]
    crowd_timeout: Option<u64>,
    /// Server binary [default: beside this program]. Repeat it for more columns; ratios refer to the last
    #[arg(long, value_name = "PATH")]
    atomix: Vec<PathBuf>,
    /// Binary of etcd. It must be the server itself, because a wrapper would get the signals
    #[arg(long, value_name = "PATH", default_value = "etcd")]
    etcd: PathBuf,
    /// Class path of ZooKeeper; the default is Debian's
    #[arg(long, value_name = "PATH", default_value = "/usr/share/java/zookeeper.jar")]
    zookeeper: PathBuf,
    /// Folder on a disk for the members' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

impl Options {
    fn wants(&self, row: Row) -> bool {
        let is_reference = row == Row::Steady && (self.wants(Row::Snapshot) || self.wants(Row::CatchUp));
        self.rows.is_empty() || self.rows.contains(&row) || is_reference
    }

    /// Returns the number of connections for a load with this many outstanding operations.
    fn connections(&self, outstanding: usize) -> usize {
        let default = outstanding.div_ceil(8).min(32);
        self.connections.map_or(default, usize::from).min(outstanding)
    }

    fn systems(&self) -> Result<Vec<System>> {
        let server = System::atomix(self.atomix.last())?.program;
        let mut systems = Vec::new();
        let ours = [
            (Kind::Atomix, "Atomix"),
            (Kind::Secure, "TLS, rules"),
            (Kind::Threads, "threads"),
            (Kind::Gateway, "gateway"),
        ];
        for (kind, name) in ours {
            if self.atomix.len() > 1 {
                let numbered = (1..).zip(&self.atomix);
                systems.extend(numbered.map(|(n, path)| System::new(kind, &format!("{name} {n}"), path)));
            } else {
                systems.push(System::new(kind, name, &server));
            }
        }
        systems.push(System::new(Kind::Etcd, "etcd", &self.etcd));
        systems.push(System::new(Kind::SecureEtcd, "etcd, TLS", &self.etcd));
        systems.push(System::new(Kind::ZooKeeper, "ZooKeeper", &self.zookeeper));
        systems.push(System::new(Kind::Floor, "floor", &std::env::current_exe()?));
        systems.retain(|system| self.systems.contains(&system.kind));
        Ok(systems)
    }
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let mut columns = Vec::new();
    let mut notes = format!("- Machine: {}\n", machine::describe()?);
    for system in options.systems()? {
        match system.version() {
            Ok(version) => {
                notes += &format!("- {}: {version}\n", system.name);
                columns.push(Column { system, samples: Vec::new() });
            }
            Err(problem) if system.kind == Kind::Atomix => return Err(problem),
            Err(problem) => notes += &format!("- {}: NOT MEASURED: {problem}\n", system.name),
        }
    }
    eprintln!("{notes}");
    for number in 1..=options.rounds.max(options.million_rounds) {
        for Column { system, samples } in &mut columns {
            let mut round = Round { options, system, number, samples };
            match system.kind {
                Kind::Atomix | Kind::Threads => {
                    round.run_with_operations::<client::atomix::Atomix>().await;
                    round.run_at_members().await;
                }
                Kind::Secure => round.run_with_operations::<client::atomix::Atomix<true>>().await,
                Kind::Floor => round.run::<client::floor::Floor>().await,
                #[cfg(feature = "others")]
                Kind::Etcd => round.run_with_operations::<client::etcd::Etcd>().await,
                #[cfg(feature = "others")]
                Kind::SecureEtcd => round.run_with_operations::<client::etcd::Etcd<true>>().await,
                #[cfg(feature = "others")]
                Kind::Gateway => round.run::<client::etcd::Etcd>().await,
                #[cfg(feature = "others")]
                Kind::ZooKeeper => round.run::<client::zookeeper::ZooKeeper>().await,
                #[cfg(not(feature = "others"))]
                Kind::Gateway | Kind::Etcd | Kind::SecureEtcd | Kind::ZooKeeper => {
                    unreachable!("a system without a client has no column")
                }
            }
        }
    }
    println!("\n{}", report::table(&columns, options));
    println!("Median (minimum–maximum), and its ratio to the last column of Atomix.\n");
    println!("{notes}- Rounds: {}, with loads of {:?}", options.rounds, options.seconds);
    let samples = columns.iter().flat_map(|column| &column.samples);
    let failed = samples.filter(|(_, value)| value.is_none()).count();
    ensure!(failed == 0, "failed measurements: {failed}");
    if let Some(share) = report::secure_share(&columns) {
        println!("- With TLS and rules, 64 outstanding writes reach {share:.2} of the plain rate");
        ensure!(share >= MIN_SECURE_SHARE, "TLS and rules must keep {MIN_SECURE_SHARE} of the plain rate");
    }
    Ok(())
}
