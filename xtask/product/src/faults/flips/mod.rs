//! `cargo xtask flips`: flips one bit at a time in servers' files, and checks that the servers recover.
//!
//! Several three-server clusters run inside this process, with real files and a steady stream of writes. Each
//! round stops a server, flips a bit in its files, and restarts it. The server must:
//!
//! - Report the corruption, unless the byte doesn't matter.
//! - Not vote while it may be missing acknowledged entries, until the leader has replaced them.
//! - Recover automatically, and never return a value that wasn't written.
//!
//! Before each restart, `atomix log verify` must identify the corrupt file, even if the server doesn't need
//! the flipped byte to start.
//!
//! | Module | Purpose |
//! |---|---|
//! | `servers` | Runs the servers on a network that can be partitioned. |
//! | `layout`, `log`, `snapshots` | Work out what each byte means, and the effect of flipping it. |
//! | `draw` | Chooses the bit to flip. |
//! | `reader` | Reads through a corrupt server. |
//! | `round` | Stops a server, flips a bit, restarts the server and checks it. |
//! | `running` | Flips bits in files that are in use, and in both manifests. |
//! | `verify` | Checks `atomix log verify` on a stopped server's directory. |
//! | `quiet` | Compares the servers at the end, and restarts them once more. |
//! | `tally` | Collects statistics. |

mod draw;
mod layout;
mod log;
mod quiet;
mod reader;
mod round;
mod running;
mod servers;
mod snapshots;
mod tally;
mod verify;

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rand::SeedableRng as _;
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::task::{Context as _, End, Result};
use crate::{copy, mutants, server};
use draw::Draw;
use round::Cluster;
use tally::Tally;

/// From this number of flips on, all classes of bytes must have been hit.
const VARIED: u64 = 400;
/// Flips in stopped servers for each flip in a file in use.
const PER_RUNNING: u64 = 15;
/// Flips that a start must detect for each flip of another byte.
const PER_BESIDE: u64 = 6;
/// Flips for each round with both manifests corrupt.
const PER_REFUSED: u64 = 150;
/// Maximum number of flips that are printed because a server did not name the file.
const PRINTED: usize = 12;
/// Flips between two lines of progress.
const LINE: u64 = 250;

#[derive(Clone, Debug, clap::Parser)]
pub(crate) struct Arguments {
    /// Number of flips that a start must detect; flips of other bytes come on top
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..))]
    offsets: u64,
    /// Seed of all random choices
    #[arg(long, default_value_t = u64::from(std::process::id()), hide_default_value = true)]
    seed: u64,
    /// Number of clusters at the same time
    // They mostly wait, for disks and for timeouts.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u64).range(1..))]
    clusters: u64,
    /// Run the servers with this deliberate bug
    #[arg(long)]
    mutant: Option<String>,
}

impl Arguments {
    fn command(&self) -> String {
        let Arguments { offsets, seed, clusters, mutant } = self;
        let mutant = mutant.as_ref().map_or(String::new(), |mutant| format!(" --mutant {mutant}"));
        format!("cargo xtask flips --offsets {offsets} --seed {seed} --clusters {clusters}{mutant}")
    }

    /// Returns the number of flips of one cluster.
    fn share(&self, cluster: u64) -> u64 {
        self.offsets / self.clusters + u64::from(cluster < self.offsets % self.clusters)
    }
}

pub(crate) fn run(arguments: Arguments) -> Result<End> {
    if let Some(mutant) = &arguments.mutant
        && let Some(ended) = mutants::elsewhere(mutant)?
    {
        return Ok(ended);
    }
    println!(
        "flips: {} clusters of three, seed {}: {}",
        arguments.clusters,
        arguments.seed,
        arguments.command()
    );
    let again = arguments.command();
    server::run(all(arguments)).map_err(|problem| format!("{problem}\nflips: again: {again}").into())
}

/// Runs all clusters at once. When one fails, the others stop.
async fn all(arguments: Arguments) -> Result<End> {
    let begin = Instant::now();
    let tally = Arc::new(Mutex::new(Tally::default()));
    let mut clusters = JoinSet::new();
    for number in 0..arguments.clusters {
        clusters.spawn(one(arguments.clone(), number, tally.clone()));
    }
    while let Some(ended) = clusters.join_next().await {
        ended??;
    }
    let tally = tally.lock();
    tally.print();
    for flip in tally.unnamed.iter().take(PRINTED) {
        eprintln!("flips: {flip}");
    }
    ensure!(tally.unnamed.is_empty(), "{} times the server did not name the file", tally.unnamed.len());
    if arguments.offsets >= VARIED {
        tally.check_variety().context("the flips have not tested everything")?;
    }
    println!("flips: {:.0} s", begin.elapsed().as_secs_f64());
    Ok(End::Passed)
}

/// Runs one cluster, with its share of the flips.
async fn one(arguments: Arguments, number: u64, tally: Arc<Mutex<Tally>>) -> Result<()> {
    let home = TempDir::new()?;
    let draw = Draw::seed_from_u64(arguments.seed ^ number << 32);
    let mut cluster = Cluster::begin(home.path().to_owned(), draw, tally.clone()).await?;
    let flips = arguments.share(number);
    for flip in 0..flips {
        if let Err(problem) = round(&mut cluster, flip, number, flips).await {
            let _ = copy::write(&home.path().join("damaged"), &cluster.evidence);
            bail!("cluster {number}, flip {flip}: {problem}\n  kept: {}", home.keep().display());
        }
        let mut tally = tally.lock();
        tally.rounds += 1;
        if tally.rounds.is_multiple_of(LINE) {
            println!("flips: {} of {}", tally.rounds, arguments.offsets);
        }
    }
    cluster.end().await.context(format!("cluster {number}, at the end"))
}

/// One flip that a start must detect, and sometimes flips of other kinds. The last round has all kinds.
async fn round(cluster: &mut Cluster, flip: u64, number: u64, flips: u64) -> Result<()> {
    let is_turn = |per: u64| flip % per == per - 1 || flip + 1 == flips;
    cluster.flip(flip as usize, true).await?;
    if is_turn(PER_BESIDE) {
        cluster.flip((flip / PER_BESIDE) as usize, false).await?;
    }
    if is_turn(PER_RUNNING) {
        cluster.flip_in_use((flip / PER_RUNNING + number) as usize).await?;
    }
    if is_turn(PER_REFUSED) {
        cluster.flip_both_manifests((flip / 3) as usize).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn each_flip_is_of_one_cluster() {
        let arguments = Arguments::parse_from("flips --offsets 20 --seed 3 --clusters 6".split(' '));
        let shares: Vec<u64> = (0..6).map(|cluster| arguments.share(cluster)).collect();
        assert_eq!(shares, [4, 4, 3, 3, 3, 3]);
        assert_eq!(arguments.command(), "cargo xtask flips --offsets 20 --seed 3 --clusters 6");
        for wrong in ["--offsets", "--offsets x", "--offsets 0", "--clusters 0", "--what 1"] {
            assert!(Arguments::try_parse_from(format!("flips {wrong}").split(' ')).is_err(), "{wrong}");
        }
    }
}
