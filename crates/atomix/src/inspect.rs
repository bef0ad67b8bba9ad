//! Reads the data directory of a stopped server, and reports its content and its corruption.
//!
//! This module repairs nothing. A server repairs its directory when it starts.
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
    SnapshotFile, SnapshotState, Standing, Verdict,
};

use crate::{Error, Index};

/// Opens a data directory read-only, so the call needs no permission to write. No server can start in the
/// directory until the result is dropped.
///
/// # Errors
/// [`Error::DataDirectory`] if a server uses the directory, if it can't be read, or if it has no files of a
/// server.
pub fn directory(path: impl AsRef<Path>) -> Result<Inspection, Error> {
    let path = path.as_ref();
    let inner = inspect::Inspection::of_directory(path).map_err(|error| Error::reading(path, error))?;
    Ok(Inspection { path: path.into(), inner })
}

/// An open data directory.
#[derive(Debug)]
pub struct Inspection {
    path: PathBuf,
    inner: inspect::Inspection,
}

impl Inspection {
    /// Reads all files, also every snapshot, and returns what they contain.
    ///
    /// # Errors
    /// [`Error::DataDirectory`] if the system refused a read.
    pub fn report(&mut self) -> Result<Report, Error> {
        self.inner.report().map_err(|error| Error::reading(&self.path, error))
    }

    /// Passes the records from index `from` to `through` to `each`, segment by segment, in the order of the
    /// files. Records that a server would not use are marked as such. Only one record is in memory at a time.
    ///
    /// # Errors
    /// [`Error::DataDirectory`] if the system refused a read.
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
