//! Locating the resources in a backup file, so that an export can read them one at a time.

use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::os::unix::fs::FileExt;

use atomix_protocol::{ClusterTime, Index, ResourceId};
use atomix_resource::{RestoreError, Stored, StoredResource, stored_resources_with_ids};
use atomix_session::table::Restored;

use super::{BackupError, Header};

/// The resources that a backup contains at and below one path.
#[derive(Debug)]
pub struct Contents {
    /// The backup's header.
    pub header: Header,
    /// The cluster time of the backup's last log entry. Compare the deadlines in the resources with this
    /// time.
    pub now: ClusterTime,
    /// The number of the backup's last log entry, from which IDs and fencing tokens are derived.
    pub number: Index,
    /// The resources, sorted by path.
    pub resources: Vec<StoredResource>,
}

impl Contents {
    /// Verifies a backup's checksums, and finds the resources at and below the path `under`.
    ///
    /// This function blocks while it reads the file.
    ///
    /// # Errors
    /// Fails if the file isn't a complete, intact backup.
    pub fn read(file: File, under: &str) -> Result<Self, BackupError> {
        Ok(Self::read_with_ids(file, under)?.0)
    }

    /// Reads the resources at and below `under` from a backup, and returns the ID of each as well.
    ///
    /// Apart from the IDs, this function behaves like [`Contents::read`].
    ///
    /// # Errors
    /// Fails if the file isn't a complete, intact backup.
    pub fn read_with_ids(file: File, under: &str) -> Result<(Self, Vec<ResourceId>), BackupError> {
        let unreadable = |RestoreError(reason)| BackupError::Unreadable(reason);
        let mut input = BufReader::new(&file);
        input.rewind()?;
        let header = Header::read_checked(&mut input)?;
        let start = input.stream_position()? - header.meta.size;
        input.seek(io::SeekFrom::Start(start))?;
        let (part, number) = Restored::find_machine(&mut input, header.meta.size).map_err(unreadable)?;
        let registry = Stored::new(move |offset, buffer| file.read_exact_at(buffer, start + offset), part);
        let (ids, resources) =
            stored_resources_with_ids(registry, under).map_err(unreadable)?.into_iter().unzip();
        Ok((Contents { now: header.meta.time, number: number.to_application(), header, resources }, ids))
    }
}
