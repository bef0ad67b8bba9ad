//! `atomix export` and `atomix import`.
//!
//! An export reads a snapshot, so it captures a single point in time. An import uses each resource type's
//! ordinary operations, so it is subject to permissions and the quota, and it triggers watches. Both convert
//! between [lines](line) of JSON and [records](record) one at a time, and use a temporary file for data that
//! they need to read more than once.

mod data;
mod exact;
pub(crate) mod export;
pub(crate) mod import;
mod line;
mod progress;
mod record;
mod worklog;

use std::io;

use crate::exit::{Failure, failure};

fn temporary_file_failed(error: impl std::fmt::Display) -> Failure {
    let folder = std::env::temp_dir();
    failure!(
        "can't use a temporary file in {}: {error}; set TMPDIR to a directory with free space",
        folder.display()
    )
}

/// Creates an unnamed temporary file, which is removed automatically even if the process is killed.
fn temporary_file() -> Result<std::fs::File, Failure> {
    tempfile::tempfile().map_err(|error: io::Error| temporary_file_failed(error))
}
