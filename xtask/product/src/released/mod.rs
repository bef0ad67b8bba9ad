//! `cargo xtask released`: checks that the current code is compatible with the data, servers and applications
//! of released versions.
//!
//! Each release has a directory in `tests/released`, named after its commit. The files in that directory
//! determine which checks run, so this code doesn't need a list of releases. `tests/released/README.md`
//! describes the files.
//!
//! The task has four parts:
//!
//! - `data`: The release's data directories open without loss and remain usable, and its backup can be
//!   restored.
//! - `programs`: Programs written against the release's public API compile unchanged and pass.
//! - `interfaces`: The release's HTTP routes and metrics still exist.
//! - `upgrade`: The release's servers can be replaced one at a time, while old and new clients use them,
//!   without losing data. If the release doesn't support a new feature, it must then reject the upgraded
//!   data.

mod binaries;
mod client;
mod data;
mod interfaces;
mod kind;
mod old;
mod programs;
mod record;
mod release;
mod script;
mod servers;
mod upgrade;

use futures_util::future::try_join_all;

use crate::server;
use crate::task::{Context as _, End, Result};
use binaries::Binaries;
use release::Release;
use script::Shell;
use upgrade::Versions;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    #[command(flatten)]
    Check(Part),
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
    Data,
    /// Check only programs written against the public API
    Programs,
    /// Check only the OpenAPI description and the metrics
    Interfaces,
    /// Check only the upgrade of a running cluster
    Upgrade {
        /// Build and check only the newest release
        #[arg(long)]
        newest: bool,
    },
}

/// Runs one action. Without an action, checks all parts.
pub(crate) async fn run(action: Option<Action>) -> Result<End> {
    match action {
        Some(Action::Record { commit }) => record::run(&commit).await,
        Some(Action::Check(part)) => check(&[part]).await,
        None => check(&[Part::Data, Part::Programs, Part::Interfaces, Part::Upgrade { newest: false }]).await,
    }
}

async fn check(parts: &[Part]) -> Result<End> {
    let releases = Release::all()?;
    let mut skipped = Vec::new();
    for part in parts {
        match part {
            Part::Data => {
                let shell = Shell::new(server::build()?).with_programs(&Binaries::build(&releases)?);
                // The checks mostly wait, and the data of each release has its own addresses.
                let check = async |release| report(release, data::check(release, &shell).await);
                try_join_all(releases.iter().map(check)).await?;
            }
            Part::Programs => {
                let binaries = Binaries::build(&releases)?;
                for release in releases.iter().filter(|release| release.has(release::PROGRAMS)) {
                    report(release, programs::check(release, &binaries).await)?;
                }
            }
            Part::Interfaces => {
                let shell = Shell::new(server::build()?);
                for release in releases.iter().filter(|release| release.has(interfaces::SCRIPT)) {
                    report(release, interfaces::check(release, &shell).await)?;
                }
            }
            Part::Upgrade { newest } => {
                let first = if *newest { releases.len().saturating_sub(1) } else { 0 };
                let mut built = Vec::new();
                for release in &releases[first..] {
                    match old::fetch(release) {
                        Ok(()) => built.push((release, old::build(release)?)),
                        Err(why) => skipped.push(format!("{why}, for {}", release.name)),
                    }
                }
                // If the newest release has all features, only an earlier one shows that a hold keeps them off.
                let taken_back =
                    [releases.last(), releases.iter().rfind(|release| release.lacks_a_feature())];
                for (release, old) in &built {
                    let outdated = built.iter().filter(|(other, _)| other.lacks_a_feature());
                    let versions = Versions {
                        old,
                        new: &server::build()?,
                        outdated: outdated.map(|(_, binary)| binary.as_path()).collect(),
                        is_taken_back: taken_back.iter().flatten().any(|other| other.name == release.name),
                    };
                    report(release, upgrade::check(release, &versions).await)?;
                }
            }
        }
    }
    Ok(if skipped.is_empty() { End::Passed } else { End::Skipped(skipped.join("; ").replace('\n', " ")) })
}

/// Prints what a release has passed.
fn report(release: &Release, passed: Result<String>) -> Result<()> {
    println!("released: {}: {}", release.name, passed.context(&release.name)?);
    Ok(())
}
