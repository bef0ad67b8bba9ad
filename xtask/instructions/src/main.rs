//! `cargo xtask instructions`: counts the instructions per write and per read on the leader, a follower and
//! the client. Unlike timings, these counts are barely affected by other activity on the machine.
//!
//! This program runs copies of itself under callgrind to act as the servers and the client.

#[macro_use]
extern crate harness;

mod baseline;
mod callgrind;
mod cluster;
mod load;
mod table;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum as _};
use harness::task::{Context as _, Result};

use self::cluster::Cluster;
use self::load::Load;

const ROLES: [&str; 3] = ["leader", "follower", "client"];

/// Counts the instructions per write and per read
#[derive(Parser)]
#[command(bin_name = "cargo xtask instructions", args_conflicts_with_subcommands = true)]
struct Arguments {
    /// Rounds, all on the same members. At most 5, so that none includes a snapshot
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=5))]
    rounds: u32,
    /// Also count the last release, and fail if a count of this tree is more than 10 % higher
    #[arg(long, conflicts_with = "atomix")]
    check: bool,
    /// The last release's build of this program, which `cargo xtask` passes with `--check`
    #[arg(long, hide = true)]
    baseline: Option<PathBuf>,
    /// Count this binary `atomix` as the server, for example that of an earlier version. For comparable
    /// counts, build it with the `dist` profile and CARGO_PROFILE_DIST_LTO=thin
    #[arg(long, value_name = "PATH")]
    atomix: Option<PathBuf>,
    /// Folder that gets the profiles of the last round, for `callgrind_annotate`
    #[arg(long, value_name = "FOLDER")]
    profiles: Option<PathBuf>,
    #[command(subcommand)]
    process: Option<Process>,
}

// The processes that callgrind runs.
#[derive(clap::Subcommand)]
enum Process {
    #[command(hide = true)]
    Serve(cluster::Member),
    #[command(hide = true)]
    Load { address: String, load: Load },
}

/// The instructions per operation in each round, by a name such as `put leader`.
type Counts = BTreeMap<String, Vec<u64>>;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let ended = match &arguments.process {
        Some(Process::Serve(member)) => member.serve(),
        Some(Process::Load { address, load }) => load.run(address),
        None => run(&arguments),
    };
    ended.map_or_else(
        |problem| {
            eprintln!("instructions: FAILED: {problem}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn run(arguments: &Arguments) -> Result<()> {
    ensure!(!cfg!(debug_assertions), "this is a debug build: run `cargo xtask instructions`");
    if let Some(folder) = &arguments.profiles {
        fs::create_dir_all(folder).context(folder.display())?;
    }
    let table = table::write(&count(arguments)?);
    println!("{table}\nMedian (minimum–maximum) of {} rounds", arguments.rounds);
    if arguments.check {
        let program =
            arguments.baseline.as_deref().ok_or("no baseline: run `cargo xtask instructions --check`")?;
        baseline::check(program, arguments.rounds, &table)?;
    }
    Ok(())
}

/// Returns the counts of each row in ascending order.
fn count(arguments: &Arguments) -> Result<Counts> {
    let mut cluster = Cluster::start(arguments.atomix.as_deref())?;
    let mut counts = Counts::new();
    for _ in 0..arguments.rounds {
        for load in Load::value_variants() {
            for (role, profile) in ROLES.iter().zip(cluster.count(*load)?) {
                let rounds = counts.entry(format!("{load} {role}")).or_default();
                rounds.push(profile.instructions / load.size().0 as u64);
                rounds.sort_unstable();
                if let Some(folder) = &arguments.profiles {
                    let file = folder.join(format!("{load}-{role}.callgrind"));
                    fs::write(&file, profile.text).context(file.display())?;
                }
            }
        }
    }
    Ok(counts)
}
