//! Reports what a data directory contains, what is corrupt, and what the next start will do. It changes
//! nothing.
//!
//! Not in here: repairs and decisions. The server makes both when it starts. This module runs the same code
//! to predict them.
//!
//! ```
//! use atomix_protocol::{Identity, Incarnation, Index, WriteBatch};
//! use atomix_storage::Storage;
//! use atomix_storage_file::inspect::{Inspection, Verdict};
//! use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("data");
//! let mut storage = FileStorage::open(Box::new(FolderDisk::open(&path)?), FileOptions::default())?;
//! storage.recover(&mut |_| ())?;
//! let identity = Some(Identity { incarnation: Incarnation(7) });
//! storage.write(&WriteBatch { identity, ..WriteBatch::default() })?;
//! drop(storage);
//!
//! let mut inspection = Inspection::of_directory(&path)?;
//! let report = inspection.report()?;
//! assert_eq!((report.verdict, report.row), (Verdict::Serve, "clean"));
//! assert!(report.findings.is_empty());
//! inspection.records(Index(1), Index(u64::MAX), &mut |record| println!("{record:?}"))?;
//! # Ok(())
//! # }
//! ```

mod checks;
mod records;
mod report;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use atomix_protocol::Index;
use atomix_storage::StorageError;

use self::records::Holds;
// A type alias would break `use Standing::Served`.
#[deprecated(note = "use `RecordState`")]
pub use self::records::RecordState as Standing;
pub use self::records::{Record, RecordKind, RecordState};
pub use self::report::{ManifestCopy, Part, Place, Report, SegmentFile, SnapshotFile, SnapshotState};
pub use crate::format::Mark;
use crate::recovery::Survey;
pub use crate::recovery::{Finding, Verdict};
use crate::{Disk, FolderDisk};

/// A data directory under inspection. As long as this value exists, no server can start in the directory.
pub struct Inspection {
    disk: Box<dyn Disk>,
    survey: Survey,
    /// Content of each segment.
    holds: BTreeMap<u64, Holds>,
}

impl fmt::Debug for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspection").field("row", &self.survey.row).finish_non_exhaustive()
    }
}

impl Inspection {
    /// Reads a data directory. Needs no permission to write, and creates no file.
    ///
    /// # Errors
    /// - [`StorageError::InUse`]: a server uses the directory.
    /// - [`StorageError::Unusable`]: the directory does not exist or can't be read.
    /// - [`StorageError::Foreign`]: it contains no file of a server, or a file that looks like one but is
    ///   not.
    /// - [`StorageError::OtherVersion`]: this version does not know the kind of an entry.
    /// - [`StorageError::Failed`]: the operating system refused a read.
    pub fn of_directory(path: impl AsRef<Path>) -> Result<Inspection, StorageError> {
        Inspection::of(Box::new(FolderDisk::open_used(path.as_ref())?))
    }

    /// Like [`Inspection::of_directory`], for another kind of disk. Only [`Disk::list`] and [`Disk::read_at`]
    /// are called.
    ///
    /// # Errors
    /// Those of [`Inspection::of_directory`].
    pub fn of(mut disk: Box<dyn Disk>) -> Result<Inspection, StorageError> {
        let mut survey = Survey::without_entries(&mut *disk)?;
        let (mut holds, lowest) = records::summary(&mut *disk, &survey)?;
        if lowest.is_some_and(|lowest| lowest < survey.lasting) {
            // The manifest does not know this truncation, so the result depends on the entries themselves.
            // Read them all into memory, as a starting server does.
            survey = Survey::of(&mut *disk, &mut |_, _| (), &mut |_| ())?;
            (holds, _) = records::summary(&mut *disk, &survey)?;
        }
        Ok(Inspection { disk, survey, holds })
    }

    /// Returns the report. Reads all snapshots.
    ///
    /// # Errors
    /// [`StorageError::Failed`] if the operating system refused a read.
    pub fn report(&mut self) -> Result<Report, StorageError> {
        Report::new(&mut *self.disk, &self.survey, &self.holds)
    }

    /// Passes all records with an index in `from..=through` to `each`, segment by segment in the order of
    /// their offsets. [`Record::standing`] tells which of them are served. Only one record is in memory at a
    /// time, with the bytes around it.
    ///
    /// # Errors
    /// [`StorageError::Failed`] if the operating system refused a read.
    pub fn records(
        &mut self,
        from: Index,
        through: Index,
        each: &mut dyn FnMut(Record),
    ) -> Result<(), StorageError> {
        records::walk(&mut *self.disk, &self.survey, &mut |record| {
            if (from..=through).contains(&record.id.index) {
                each(record);
            }
        })
    }
}
