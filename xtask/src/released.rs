//! `cargo xtask released`: data, servers and programs of released versions work with this tree.
//!
//! Each folder of `tests/released` belongs to one version, and is named after its commit.
//!
//! | part | what must hold |
//! |---|---|
//! | `data` | its data directories open whole, and stay usable |
//! | `upgrade` | its servers are replaced one by one under writes, and nothing is lost |
//! | `programs` | programs written against its public API compile unchanged, and pass |

mod client;
mod data;
mod old;
mod programs;
mod release;
mod upgrade;

use crate::server;
use crate::task::{Context as _, End, Result};
use release::Release;

/// One part of the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Data directories
    Data,
    /// Upgrade of a running cluster
    Upgrade,
    /// Programs written against the public API
    Programs,
}

/// Runs one part, or all.
pub(crate) async fn run(part: Option<Part>) -> Result<End> {
    let releases = Release::all()?;
    for part in part.map_or(vec![Part::Data, Part::Programs, Part::Upgrade], |part| vec![part]) {
        for release in &releases {
            let name = &release.name;
            let passed = match part {
                Part::Data => data::check(release, &server::build()?).await,
                Part::Programs => programs::check(release).await,
                Part::Upgrade => match old::fetch(release) {
                    Ok(()) => upgrade::check(&old::build(release)?, &server::build()?).await,
                    Err(why) => return Ok(End::Skipped(format!("{name}: {why}"))),
                },
            };
            println!("released: {name}: {}", passed.context(name)?);
        }
    }
    Ok(End::Passed)
}
