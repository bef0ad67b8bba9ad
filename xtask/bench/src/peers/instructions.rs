//! Instructions per write and per read, at the leader and at a follower. Unlike times, they hardly depend on
//! what else the machine does.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use atomix::cluster_status;
use harness::task::{Context as _, Result};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::measure::rounds::median;
use crate::measure::text::{self, cell, integer};
use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::callgrind::{self, Counter, Profile};
use crate::peers::client::Client as _;
use crate::peers::client::atomix::Atomix;
use crate::peers::cluster::Cluster;
use crate::peers::load::{KEYS, VALUE_BYTES, fill, key, read, value};
use crate::peers::outage::ready;
use crate::peers::system::System;

const MEMBERS: usize = 3;
/// Operations that start together. The next wave starts when all have ended, so batches have a steady size.
const WAVE: usize = 64;
/// Operations of a load.
const OPERATIONS: usize = 150 * WAVE;
/// Distance between the keys of two operations. It is a prime, so a load uses no key twice.
const STRIDE: usize = 7_919;
const ROWS: [&str; 4] = ["write, leader", "write, follower", "read, leader", "read, follower"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Rounds, all on the same members. At most 10, so that none includes a snapshot
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=10))]
    rounds: u32,
    /// Server binary [default: beside this program]. Repeat it for more columns; ratios refer to the first
    #[arg(long, value_name = "PATH")]
    atomix: Vec<PathBuf>,
    /// Folder that gets the profiles of the last round, for `callgrind_annotate`
    #[arg(long, value_name = "FOLDER")]
    profiles: Option<PathBuf>,
    /// Folder on a disk for the members' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

/// The rounds of each row, for one binary.
type Column = [Vec<f64>; ROWS.len()];

#[derive(Clone, Copy)]
enum Load {
    Write,
    Read,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let mut notes = format!("- Counted by callgrind of {}\n", callgrind::version()?);
    if let Some(folder) = &options.profiles {
        fs::create_dir_all(folder).context(folder.display())?;
    }
    let binaries = match &options.atomix[..] {
        [] => vec![crate::server_binary()?],
        named => named.to_vec(),
    };
    let mut systems = Vec::new();
    for (number, binary) in (1..).zip(&binaries) {
        let system = System { is_counted: true, ..System::atomix(Some(binary))? };
        notes += &format!("- Atomix {number}: {}, {}\n", system.version()?, binary.display());
        systems.push(system);
    }
    let mut columns = Vec::new();
    for (number, system) in (1..).zip(&systems) {
        let mut cluster = Cluster::start(system, MEMBERS, &options.data)?;
        let column = measure(&mut cluster, number, options).await;
        columns.push(cluster.check().and(column)?);
    }
    println!("\n{}\n{notes}- Median (minimum–maximum) of {} rounds", table(&columns), options.rounds);
    println!("- A round has {} writes and as many reads, {WAVE} at a time", integer(OPERATIONS));
    Ok(())
}

async fn measure(cluster: &mut Cluster<'_>, number: usize, options: &Options) -> Result<Column> {
    let leader = ready::<Atomix>(cluster).await?;
    let all = cluster.addresses();
    let term = cluster_status(&all[leader]).await?.term;
    fill::<Atomix>(&all[leader..=leader], 0..KEYS, VALUE_BYTES, WAVE).await?;
    let client = Arc::new(Atomix::connect(&all[leader]).await?);
    let mut counters = [leader, (leader + 1) % MEMBERS].map(|member| Counter::new(cluster.folder_of(member)));
    // These profiles have the start and the fill.
    profiles(&all, &mut counters).await?;
    let mut column = Column::default();
    for round in 1..=options.rounds {
        let mut taken = Vec::new();
        for load in [Load::Write, Load::Read] {
            waves(&client, load).await?;
            taken.extend(profiles(&all, &mut counters).await?);
        }
        for ((row, rounds), profile) in ROWS.iter().zip(&mut column).zip(taken) {
            let each = profile.instructions as f64 / OPERATIONS as f64;
            eprintln!("round {round} Atomix {number} {row:<15} {each:>8.0}");
            rounds.push(each);
            if let Some(folder) = &options.profiles {
                let file = folder.join(format!("{number}-{}.callgrind", row.replace(", ", "-")));
                fs::write(&file, profile.text).context(file.display())?;
            }
        }
    }
    let is_same_term = cluster_status(&all[leader]).await?.term == term;
    ensure!(is_same_term, "an election has spoilt the counts; repeat this on a machine with less load");
    Ok(column)
}

async fn waves(client: &Arc<Atomix>, load: Load) -> Result<()> {
    let value = value(VALUE_BYTES);
    for first in (0..OPERATIONS).step_by(WAVE) {
        let mut wave = JoinSet::new();
        for number in (first..first + WAVE).map(|operation| operation * STRIDE % KEYS) {
            let client = client.clone();
            let value = value.clone();
            wave.spawn(async move {
                match load {
                    Load::Write => client.put(&key(number), &value).await,
                    Load::Read => read(&*client, number).await,
                }
            });
        }
        timeout(OPERATION_TIMEOUT, wave.join_all()).await?.into_iter().collect::<Result<()>>()?;
    }
    Ok(())
}

/// Takes a profile from each counter. A follower may lag, so all members must first apply what is committed.
async fn profiles(members: &[String], counters: &mut [Counter]) -> Result<Vec<Profile>> {
    timeout(OPERATION_TIMEOUT, all_applied(members)).await.map_err(|_| "a member does not catch up")??;
    let mut profiles = Vec::new();
    for counter in counters {
        profiles.push(counter.take().await?);
    }
    Ok(profiles)
}

async fn all_applied(members: &[String]) -> Result<()> {
    let mut commit_index = Default::default();
    for member in members {
        commit_index = cluster_status(member).await?.commit_index.max(commit_index);
    }
    for member in members {
        while cluster_status(member).await?.applied_index < commit_index {
            sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

fn table(columns: &[Column]) -> String {
    let mut head = vec!["instructions per operation".to_owned()];
    head.extend((1..=columns.len()).map(|number| format!("Atomix {number}")));
    let mut lines = Vec::new();
    for (row, title) in ROWS.iter().enumerate() {
        let base = &columns[0][row];
        let mut line = vec![title.to_string(), cell(base)];
        for rounds in columns[1..].iter().map(|column| &column[row]) {
            line.push(format!("{}, {:.3} ×", cell(rounds), median(rounds) / median(base)));
        }
        lines.push(line);
    }
    text::table(&head, &lines)
}
