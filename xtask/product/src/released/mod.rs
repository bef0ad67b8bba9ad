//! `cargo xtask released`: checks that the current code opens the data of every release, and works with the
//! servers and applications of the latest one.
//!
//! Each release has a directory in `tests/released`, named after its commit. `tests/released/README.md`
//! describes the checks and the files.

mod binaries;
mod client;
mod data;
mod interfaces;
mod kind;
mod old;
mod programs;
mod record;
mod refusal;
mod release;
mod script;
mod servers;
mod upgrade;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::server;
use crate::task::{Context as _, End, Result};
use binaries::Binaries;
use release::Release;
use script::Shell;
use upgrade::Versions;

/// How many releases' data is checked at once. Each release runs up to five servers, and an idle debug build
/// uses about a tenth of a core. With many more, two cores would have no time left for the scripts.
const CONCURRENT_RELEASES: usize = 2;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    #[command(flatten)]
    Check(Part),
    /// Check that servers and clients of unsupported releases are rejected, and that no data is lost
    Refusal,
    /// Record a commit as released, in a new folder of tests/released
    Record {
        /// A commit that has the crates of this tree, such as HEAD
        commit: String,
    },
}

/// One part of the checks.
#[derive(Clone, Copy, clap::Subcommand)]
pub(crate) enum Part {
    /// Check only data directories and backups
    Data {
        /// Check only the latest release
        #[arg(long, conflicts_with = "older")]
        latest: bool,
        /// Check only the other releases, and only their first start and their backup
        #[arg(long)]
        older: bool,
    },
    /// Check only programs written against the public API
    Programs,
    /// Check only the OpenAPI description and the metrics
    Interfaces,
    /// Check only the upgrade of a running cluster
    Upgrade,
}

/// Runs one action. Without an action, checks all parts.
pub(crate) async fn run(action: Option<Action>) -> Result<End> {
    match action {
        Some(Action::Record { commit }) => record::run(&commit).await,
        Some(Action::Refusal) => refusal::run().await,
        Some(Action::Check(part)) => check(&[part]).await,
        None => {
            check(&[
                Part::Data { latest: false, older: false },
                Part::Programs,
                Part::Interfaces,
                Part::Upgrade,
            ])
            .await
        }
    }
}

async fn check(parts: &[Part]) -> Result<End> {
    let releases = Release::all()?;
    let latest = releases.last().ok_or("tests/released has no release")?;
    let mut skipped = Vec::new();
    for part in parts {
        match part {
            Part::Data { latest: only_latest, older: only_older } => {
                let shell = Shell::new(server::build()?).with_programs(&Binaries::build(latest)?);
                let check = async |release: &Release| {
                    report(release, data::check(release, &shell, !only_older).await)
                };
                // The latest release runs alone, because its script must read sessions before they expire.
                if !only_older {
                    check(latest).await?;
                }
                if !only_latest {
                    let checks = stream::iter(releases.iter().rev().skip(1).map(check));
                    checks.buffer_unordered(CONCURRENT_RELEASES).try_collect::<()>().await?;
                }
            }
            Part::Programs => report(latest, programs::check(latest, &Binaries::build(latest)?).await)?,
            Part::Interfaces => {
                report(latest, interfaces::check(latest, &Shell::new(server::build()?)).await)?;
            }
            Part::Upgrade => match old::fetch(latest) {
                Ok(()) => {
                    let versions = Versions { old: &old::build(latest)?, new: &server::build()? };
                    report(latest, upgrade::check(latest, &versions).await)?;
                }
                Err(why) => skipped.push(format!("{why}, for {}", latest.name)),
            },
        }
    }
    Ok(if skipped.is_empty() { End::Passed } else { End::Skipped(skipped.join("; ").replace('\n', " ")) })
}

/// Prints what a release has passed.
fn report(release: &Release, passed: Result<String>) -> Result<()> {
    println!("released: {}: {}", release.name, passed.context(&release.name)?);
    Ok(())
}
