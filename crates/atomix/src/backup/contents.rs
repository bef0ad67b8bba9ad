//! The resources in a backup file, which an export reads one by one.

use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::os::unix::fs::FileExt;

use atomix_protocol::{ClusterTime, ResourceId};
use atomix_resource::{RestoreError, Stored, StoredResource, stored_resources_with_ids};
use atomix_session::table::Restored;

use super::{BackupError, Header};

/// A part of a backup.
#[derive(Debug)]
pub struct Contents {
    /// The backup's description.
    pub header: Header,
    /// Time of its last entry, to which deadlines refer.
    pub now: ClusterTime,
    /// Its resources, in the order of their paths.
    pub resources: Vec<StoredResource>,
}

impl Contents {
    /// Checks the checksums of a backup, and finds its resources at a path and below it. The call blocks.
    ///
    /// # Errors
    /// If the file is not a whole backup.
    pub fn read(file: File, under: &str) -> Result<Self, BackupError> {
        Ok(Self::read_with_ids(file, under)?.0)
    }

    /// As [`Contents::read`], and also returns the id of each resource.
    ///
    /// # Errors
    /// If the file is not a whole backup.
    pub fn read_with_ids(file: File, under: &str) -> Result<(Self, Vec<ResourceId>), BackupError> {
        let unreadable = |RestoreError(reason)| BackupError::Unreadable(reason);
        let mut input = BufReader::new(&file);
        input.rewind()?;
        let header = Header::read_checked(&mut input)?;
        let start = input.stream_position()? - header.meta.size;
        input.seek(io::SeekFrom::Start(start))?;
        let part = Restored::find_machine(&mut input, header.meta.size).map_err(unreadable)?;
        let registry = Stored::new(move |offset, buffer| file.read_exact_at(buffer, start + offset), part);
        let (ids, resources) =
            stored_resources_with_ids(registry, under).map_err(unreadable)?.into_iter().unzip();
        Ok((Contents { now: header.meta.time, header, resources }, ids))
    }
}
