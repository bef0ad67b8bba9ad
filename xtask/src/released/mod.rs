//! `cargo xtask released`: data, servers and programs of released versions work with this tree.
//!
//! Each folder of `tests/released` belongs to one version, and is named after its commit.
//!
//! | part | what must hold |
//! |---|---|
//! | `data` | its data directories open whole and stay usable, and its backup is restored |
//! | `upgrade` | its servers are replaced one by one under old and new clients, and nothing is lost |
//! | `programs` | programs written against its public API compile unchanged, and pass |

mod binaries;
mod client;
mod data;
mod kinds;
mod old;
mod programs;
mod release;
mod upgrade;

use crate::server;
use crate::task::{Context as _, End, Result};
use binaries::Binaries;
use release::Release;

/// One part of the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Data directories and backups
    Data,
    /// Upgrade of a running cluster
    Upgrade,
    /// Programs written against the public API
    Programs,
}

/// Runs one part, or all.
pub(crate) async fn run(part: Option<Part>) -> Result<End> {
    let releases = Release::all()?;
    let mut skipped = Vec::new();
    for part in part.map_or(vec![Part::Data, Part::Programs, Part::Upgrade], |part| vec![part]) {
        match part {
            Part::Data => {
                let binary = server::build()?;
                let binaries = Binaries::build(&releases)?;
                // The checks mostly wait, and the data of each release has its own addresses.
                let [first, second] = releases
                    .each_ref()
                    .map(async |release| report(release, data::check(release, &binary, &binaries).await));
                tokio::try_join!(first, second)?;
            }
            Part::Programs => {
                let binaries = Binaries::build(&releases)?;
                for release in &releases {
                    report(release, programs::check(release, &binaries).await)?;
                }
            }
            Part::Upgrade => {
                for release in &releases {
                    if let Err(why) = old::fetch(release) {
                        skipped.push(format!("{}: {why}", release.name));
                        continue;
                    }
                    let old = old::build(release)?;
                    let new = server::build()?;
                    report(release, upgrade::check(release, &old, &new).await)?;
                }
            }
        }
    }
    Ok(if skipped.is_empty() { End::Passed } else { End::Skipped(skipped.join("; ").replace('\n', " ")) })
}

/// Prints what a release has passed.
fn report(release: &Release, passed: Result<String>) -> Result<()> {
    println!("released: {}: {}", release.name, passed.context(release.name)?);
    Ok(())
}
