//! `atomix export` and `atomix import`.
//!
//! An export reads a snapshot, so it shows one point in time. An import sends the ordinary operations of each kind,
//! so rights, the quota and watches apply. Both turn [lines](line) of JSON into [records](record) or back, one at a
//! time, and keep what they must read twice in a temporary file.

mod data;
mod exact;
pub(crate) mod export;
pub(crate) mod import;
mod line;
mod progress;
mod record;

use std::io;

use crate::exit::{Failure, failure};

fn temporary_file_failed(error: impl std::fmt::Display) -> Failure {
    let folder = std::env::temp_dir();
    failure!(
        "can't use a temporary file in {}: {error}; set TMPDIR to a directory with free space",
        folder.display()
    )
}

/// Returns a file without a name, which disappears with the process.
fn temporary_file() -> Result<std::fs::File, Failure> {
    tempfile::tempfile().map_err(|error: io::Error| temporary_file_failed(error))
}
