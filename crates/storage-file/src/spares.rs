//! Segment files outside the log: a spare one, one in preparation, and the reserve for a full disk.

use atomix_storage::StorageError;

use crate::disk::{failed, failed_or_full};
use crate::names::{self, Listing};
use crate::{Disk, FileOptions};

/// Largest reserve. On a full disk a server writes only small things: empty entries of new leaders, and ends
/// of sessions.
const RESERVE_BYTES: u64 = 8 << 20;

/// With the default length, segments begin at this length and double. So a new server has few zeros to write.
const FIRST_BYTES: u64 = 8 << 20;

/// The segment files outside the log.
#[derive(Debug)]
pub(crate) struct Spares {
    segment_bytes: u64,
    spare: bool,
    /// Length of the reserve, if there is one.
    reserve: Option<u64>,
    /// Number of the segment that was announced to the disk.
    prepared: Option<u64>,
}

impl Spares {
    /// Finds these files in a data directory. Removes a spare segment of another length.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn resume(
        disk: &mut dyn Disk,
        options: &FileOptions,
        listing: &Listing,
    ) -> Result<Spares, StorageError> {
        let spare = listing.spare == Some(options.segment_bytes);
        if listing.spare.is_some() && !spare {
            disk.remove(names::SPARE).map_err(failed("remove", names::SPARE))?;
        }
        // A shorter reserve was being created when the server crashed.
        let reserve = listing.reserve.filter(|length| *length >= reserve_bytes(options.segment_bytes));
        Ok(Spares { segment_bytes: options.segment_bytes, spare, reserve, prepared: None })
    }

    /// Creates the file of a segment for at least `length` bytes, and returns its real length. Its name is
    /// not durable yet.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there is no room, and the reserve is gone or too short.
    pub(crate) fn begin(
        &mut self,
        disk: &mut dyn Disk,
        segment: u64,
        length: u64,
    ) -> Result<u64, StorageError> {
        let name = names::segment(segment);
        let usual = length <= self.segment_bytes;
        let prepared = self.prepared.take() == Some(segment);
        if usual && self.spare && !prepared {
            disk.rename(names::SPARE, &name).map_err(failed("rename to", &name))?;
            self.spare = false;
            return Ok(self.segment_bytes);
        }
        let full = length.max(self.length_of(segment));
        match disk.allocate(&name, full).map_err(failed_or_full("create", &name)) {
            Ok(()) => Ok(full),
            Err(StorageError::Full(why)) => {
                let Some(reserve) = self.reserve.take_if(|bytes| *bytes >= length) else {
                    return Err(StorageError::Full(why));
                };
                disk.rename(names::RESERVE, &name).map_err(failed("rename to", &name))?;
                Ok(reserve)
            }
            Err(error) => Err(error),
        }
    }

    fn length_of(&self, segment: u64) -> u64 {
        if self.segment_bytes != FileOptions::default().segment_bytes {
            return self.segment_bytes;
        }
        self.segment_bytes.min(FIRST_BYTES << segment.saturating_sub(1).min(32))
    }

    /// Announces the next segment to the disk, unless there is a spare one.
    pub(crate) fn prepare(&mut self, disk: &mut dyn Disk, segment: u64) {
        if self.prepared.is_none() && !self.spare {
            self.prepared = Some(segment);
            disk.prepare(&names::segment(segment), self.length_of(segment));
        }
    }

    /// Removes a segment from the log. Its file becomes the spare segment, or is deleted. The change is not
    /// durable yet.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn retire(
        &mut self,
        disk: &mut dyn Disk,
        segment: u64,
        length: u64,
    ) -> Result<(), StorageError> {
        if self.spare || length != self.segment_bytes {
            return self.discard(disk, segment);
        }
        let name = names::segment(segment);
        self.spare = true;
        disk.rename(&name, names::SPARE).map_err(failed("rename", &name))
    }

    /// Deletes a segment. The change is not durable yet.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn discard(&mut self, disk: &mut dyn Disk, segment: u64) -> Result<(), StorageError> {
        let name = names::segment(segment);
        disk.remove(&name).map_err(failed("remove", &name))
    }

    /// Deletes the spare segment or the reserve, to make room for something more important. Returns whether
    /// there was one.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn make_room(&mut self, disk: &mut dyn Disk) -> Result<bool, StorageError> {
        let name = if std::mem::take(&mut self.spare) {
            names::SPARE
        } else if self.reserve.take().is_some() {
            names::RESERVE
        } else {
            return Ok(false);
        };
        disk.remove(name).map_err(failed("remove", name))?;
        Ok(true)
    }

    /// Returns whether there is a reserve, and creates one if possible.
    ///
    /// # Errors
    /// If the device refused for another reason than lack of room.
    pub(crate) fn fill_reserve(&mut self, disk: &mut dyn Disk) -> Result<bool, StorageError> {
        if self.reserve.is_some() {
            return Ok(true);
        }
        let bytes = reserve_bytes(self.segment_bytes);
        match disk.set_aside(names::RESERVE, bytes).map_err(failed_or_full("create", names::RESERVE)) {
            Ok(()) => {}
            Err(StorageError::Full(_)) if self.spare => {
                disk.rename(names::SPARE, names::RESERVE).map_err(failed("rename", names::SPARE))?;
                self.spare = false;
            }
            Err(StorageError::Full(_)) => return Ok(false),
            Err(error) => return Err(error),
        }
        disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        self.reserve = Some(bytes);
        Ok(true)
    }
}

const fn reserve_bytes(segment_bytes: u64) -> u64 {
    if segment_bytes < RESERVE_BYTES { segment_bytes } else { RESERVE_BYTES }
}
