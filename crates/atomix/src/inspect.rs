//! Examines the data directory of a stopped server, and reports its contents and any corruption.
//!
//! This module never repairs anything. A server repairs its own directory when it starts.
//!
//! ```no_run
//! # fn main() -> Result<(), atomix::Error> {
//! let mut inspection = atomix::inspect::directory("data/1")?;
//! for finding in inspection.report()?.findings {
//!     println!("{finding}");
//! }
//! # Ok(())
//! # }
//! ```

use std::path::{Path, PathBuf};

pub use atomix_protocol::durable::REACH_UNKNOWN;
pub use atomix_protocol::{Configuration, EntryId, EntryKind, GroupId, HardState, Identity};
use atomix_storage_file::inspect;
pub use atomix_storage_file::inspect::{
    Finding, ManifestCopy, Mark, Part, Place, Record, RecordKind, RecordState, Report, SegmentFile,
    SnapshotFile, SnapshotState, Verdict,
};

use crate::{Error, Index};

/// Opens a data directory for inspection.
///
/// The directory is opened read-only, so you don't need write permission. No server can start in the
/// directory until you drop the returned value.
///
/// # Errors
/// Returns [`Error::DataDirectory`] if a server is using the directory, if the directory can't be read, or if
/// it doesn't contain a server's files.
pub fn directory(path: impl AsRef<Path>) -> Result<Inspection, Error> {
    let path = path.as_ref();
    let inner = inspect::Inspection::of_directory(path).map_err(|error| Error::reading(path, error))?;
    Ok(Inspection { path: path.into(), inner })
}

/// A data directory that is open for inspection. Create one with [`directory`].
#[derive(Debug)]
pub struct Inspection {
    path: PathBuf,
    inner: inspect::Inspection,
}

impl Inspection {
    /// Reads every file in the directory, including all snapshots, and returns a report of their contents.
    ///
    /// # Errors
    /// Returns [`Error::DataDirectory`] if a file can't be read.
    pub fn report(&mut self) -> Result<Report, Error> {
        self.inner.report().map_err(|error| Error::reading(&self.path, error))
    }

    /// Calls `each` for every log record whose index is between `from` and `through`, inclusive.
    ///
    /// Records are read one segment at a time, in the order in which they appear in the files, and only one
    /// record is held in memory at a time. Records that a server would ignore are included and marked as
    /// such.
    ///
    /// # Errors
    /// Returns [`Error::DataDirectory`] if a file can't be read.
    pub fn records(
        &mut self,
        from: Index,
        through: Index,
        each: &mut dyn FnMut(Record),
    ) -> Result<(), Error> {
        let read = self.inner.records(from, through, each);
        read.map_err(|error| Error::reading(&self.path, error))
    }
}
