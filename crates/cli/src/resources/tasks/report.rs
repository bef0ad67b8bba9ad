//! The file through which a worker's command tells the worker how its attempt should end.
//!
//! The worker only chooses the file's name, so a command that has nothing to report costs no disk access
//! besides looking for it.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use atomix::resource::encoding::{Any, decode_value, encode_value};
use serde::{Deserialize, Serialize};
use tempfile::{NamedTempFile, TempPath};

use crate::exit::{Result, failure};

/// The environment variable that has the file's path.
pub(super) const VARIABLE: &str = "ATOMIX_TASK_REPORT";

#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    /// Complete the task with this result if the command succeeds.
    Result(Any),
    /// Postpone the task by this many milliseconds.
    Sleep(u64),
    /// Fail the task permanently with this error.
    Dead(String),
}

impl Report {
    /// Chooses a path for a new attempt's file, which is deleted when the path is dropped.
    pub(super) fn new_path() -> Option<TempPath> {
        let name = tempfile::Builder::new().prefix("atomix-report-").rand_bytes(16).make(|_| Ok(()));
        name.ok().map(NamedTempFile::into_temp_path)
    }

    /// Reads a report. Ignores a file that another user has put into the shared temporary directory.
    pub(super) fn read(path: &Path) -> Option<Self> {
        let is_own =
            |file: &File| file.metadata().is_ok_and(|it| it.uid() == rustix::process::geteuid().as_raw());
        let mut bytes = Vec::new();
        File::open(path).ok().filter(is_own)?.read_to_end(&mut bytes).ok()?;
        decode_value(&bytes).ok()
    }

    /// Fails if this process's attempt has already reported that it must stop.
    pub(super) fn check_running() -> Result {
        match Report::read(&own_path()?) {
            Some(Report::Sleep(_)) => Err(failure!("the task is sleeping, so its command must exit")),
            Some(Report::Dead(error)) => {
                Err(failure!("the task has failed, so its command must exit: {error}"))
            }
            _ => Ok(()),
        }
    }

    /// Replaces the report of this process's attempt.
    pub(super) fn write(&self) -> Result {
        let path = own_path()?;
        let bytes =
            encode_value(self).map_err(|error| failure!(Usage, "the value can't be encoded: {error}"))?;
        let written = NamedTempFile::new_in(path.parent().unwrap_or(&path)).and_then(|mut file| {
            file.write_all(&bytes)?;
            file.persist(&path).map_err(|error| error.error)
        });
        written.map(drop).map_err(|error| failure!("can't report to the worker: {error}; check its TMPDIR"))
    }
}

fn own_path() -> Result<PathBuf> {
    std::env::var_os(VARIABLE).map(PathBuf::from).ok_or_else(super::steps::outside_worker)
}
