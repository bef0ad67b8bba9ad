//! Segment files outside the log: a spare one, one in preparation, and the reserve for a full disk.
//!
//! New segments leave space for the next snapshot. The state grows by about as much as the log does. So a
//! segment takes at most half of the space that is free beside that snapshot.

use atomix_storage::{Space, StorageError};

use crate::disk::{failed, failed_or_full, is_missing, remove};
use crate::names::{self, Listing};
use crate::volume::Volume;
use crate::{Disk, FileOptions};

/// Largest reserve. On a full disk a server writes only small things: empty entries of new leaders, and ends
/// of sessions.
const RESERVE_BYTES: u64 = 8 << 20;

/// With the default length, segments begin at this length and double. So a new server has few zeros to write.
const FIRST_BYTES: u64 = 8 << 20;

/// A short segment has this share of the usual length.
const SHORT_SHARE: u64 = 64;

/// The segment files outside the log.
#[derive(Debug)]
pub(crate) struct Spares {
    segment_bytes: u64,
    spare: bool,
    /// Length of the reserve, if there is one.
    reserve: Option<u64>,
    /// Number and length of the segment that was announced to the disk. The length is zero if there was no
    /// space to announce it.
    prepared: Option<(u64, u64)>,
    /// Number and length of the segment from which the lengths double.
    doubles_from: (u64, u64),
    /// Size of the next snapshot.
    pub(crate) kept_free: u64,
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
        let segment_bytes = options.segment_bytes;
        let first = if *options == FileOptions::default() { FIRST_BYTES } else { segment_bytes };
        let kept_free = listing.snapshots.last().map_or(0, |(_, length)| *length);
        Ok(Spares { segment_bytes, spare, reserve, prepared: None, doubles_from: (1, first), kept_free })
    }

    /// Creates the file of a segment for at least `length` bytes, and returns its real length. Its name is
    /// not durable yet.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there is no space, and the reserve is gone or too short.
    pub(crate) fn begin(
        &mut self,
        disk: &mut dyn Disk,
        segment: u64,
        length: u64,
    ) -> Result<u64, StorageError> {
        let name = names::segment(segment);
        let prepared = self.take_prepared(segment);
        if self.spare && prepared.is_none() {
            if self.allowance(disk) < self.segment_bytes {
                self.remove_spare(disk)?;
            } else if length <= self.segment_bytes {
                self.spare = false;
                if reuse(disk, names::SPARE, &name)? {
                    return Ok(self.segment_bytes);
                }
            }
        }
        // A prepared file is always requested, because another thread may still write to it.
        let allocated = match prepared.or_else(|| self.allowed_length(disk, segment, length, 0)) {
            Some(allowed) => allocate(disk, &name, allowed.max(length)),
            None => Err(StorageError::Full("the free space is needed for the next snapshot".into())),
        };
        if !matches!(allocated, Err(StorageError::Full(_))) {
            return allocated;
        }
        if let Some(reserve) = self.reserve.take_if(|bytes| *bytes >= length)
            && reuse(disk, names::RESERVE, &name)?
        {
            return Ok(reserve);
        }
        // A deletion waits behind these entries. Half of the snapshot's space is enough after a large one.
        let short = length.max(self.short_length());
        match Volume::of(disk) {
            Some(volume) if volume.left_after_snapshot(self.kept_free / 2) >= short => {
                allocate(disk, &name, short)
            }
            _ => allocated,
        }
    }

    /// Returns whether a segment of this length should end early, so that the next snapshot can replace it.
    /// Without space for that snapshot, its unused rest is worth more.
    pub(crate) fn may_end_early(&self, disk: &mut dyn Disk, length: u64) -> bool {
        let short = self.short_length();
        let has_room = |volume: Volume| volume.left_after_snapshot(self.kept_free) >= short;
        length > short && Volume::of(disk).map_or(self.reserve.is_some(), has_room)
    }

    /// Returns the bytes that the current segment should give up, so that the next snapshot fits and replaces
    /// the log. The segment has `unused` bytes left, and the whole log has `log_bytes`.
    pub(crate) fn snapshot_shortfall(&self, disk: &mut dyn Disk, unused: u64, log_bytes: u64) -> Option<u64> {
        // One short segment follows the current one. As much again is for the small files, and for rounding.
        let short = self.short_length();
        let lacking =
            self.kept_free.saturating_add(2 * short).saturating_sub(Volume::of(disk)?.left_after_snapshot(0));
        // Other files may take the space first, so the log keeps some. And the gain must refill the reserve.
        let is_worth =
            lacking.saturating_add(short) <= unused && log_bytes >= 2 * reserve_bytes(self.segment_bytes);
        (lacking > 0 && is_worth).then_some(lacking)
    }

    /// Does the same as [`Spares::begin`] for a short segment, from which the lengths double again. It never
    /// takes the reserve.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there is no space.
    pub(crate) fn begin_short(&mut self, disk: &mut dyn Disk, segment: u64) -> Result<u64, StorageError> {
        self.prepared = None;
        self.doubles_from = (segment, self.short_length());
        allocate(disk, &names::segment(segment), self.short_length())
    }

    fn take_prepared(&mut self, segment: u64) -> Option<u64> {
        let (number, length) = self.prepared.take()?;
        (number == segment && length > 0).then_some(length)
    }

    fn short_length(&self) -> u64 {
        (self.segment_bytes / SHORT_SHARE).max(FileOptions::SEGMENT_BYTES_MIN)
    }

    /// Returns the bytes that the log may take.
    fn allowance(&self, disk: &mut dyn Disk) -> u64 {
        let slack = reserve_bytes(self.segment_bytes);
        Volume::of(disk).map_or(u64::MAX, |volume| volume.allowance(self.kept_free, slack))
    }

    /// Returns the length of a new segment, if the volume allows one for `needed` bytes. The state may first
    /// grow by the `unused` rest of the current segment (D9).
    fn allowed_length(&self, disk: &mut dyn Disk, segment: u64, needed: u64, unused: u64) -> Option<u64> {
        let (first, length) = self.doubles_from;
        let doubled = length.saturating_mul(1 << segment.saturating_sub(first).min(32));
        let max = self.allowance(disk).saturating_sub(unused) / 2;
        (max >= needed.max(self.short_length())).then(|| doubled.min(self.segment_bytes).min(max))
    }

    /// Announces the next segment to the disk, unless there is a spare one. The current segment has `unused`
    /// bytes left.
    pub(crate) fn prepare(&mut self, disk: &mut dyn Disk, segment: u64, unused: u64) {
        if self.prepared.is_none() && !self.spare {
            let length = self.allowed_length(disk, segment, 0, unused);
            self.prepared = Some((segment, length.unwrap_or(0)));
            if let Some(length) = length {
                disk.prepare(&names::segment(segment), length);
            }
        }
    }

    /// Returns the space of the storage, if its current segment has `unused` bytes left.
    pub(crate) fn space(&self, disk: &mut dyn Disk, unused: u64) -> Option<Space> {
        let volume = Volume::of(disk)?;
        let allowance = volume.allowance(self.kept_free, reserve_bytes(self.segment_bytes));
        let prepared = self.prepared.map_or(0, |(_, length)| length);
        let spare = if self.spare { self.segment_bytes } else { 0 };
        let mut space = Space::default();
        space.used = volume.used?;
        space.free = volume.free;
        space.total = volume.total;
        if self.reserve.is_some() {
            space.headroom = allowance.saturating_add(unused + prepared + spare);
        }
        // A snapshot that frees nothing must leave space for the next one, after two segments of growth.
        space.is_tight = allowance < self.kept_free.saturating_add(self.segment_bytes.saturating_mul(2));
        Some(space)
    }

    /// Deletes the spare segment, if there is one.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn remove_spare(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        if std::mem::take(&mut self.spare) {
            remove(disk, names::SPARE)?;
        }
        Ok(())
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
        self.spare = reuse(disk, &names::segment(segment), names::SPARE)?;
        Ok(())
    }

    /// Deletes a segment. The change is not durable yet.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn discard(&mut self, disk: &mut dyn Disk, segment: u64) -> Result<(), StorageError> {
        remove(disk, &names::segment(segment))
    }

    /// Deletes the spare segment or the reserve, to free space for something more important. Returns whether
    /// there was one.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn free_space(&mut self, disk: &mut dyn Disk) -> Result<bool, StorageError> {
        let name = if std::mem::take(&mut self.spare) {
            names::SPARE
        } else if self.reserve.take().is_some() {
            names::RESERVE
        } else {
            return Ok(false);
        };
        remove(disk, name)?;
        Ok(true)
    }

    /// Returns whether there is a reserve, and creates one if possible. The state may then grow by the
    /// `unused` rest of the current segment.
    ///
    /// # Errors
    /// If the device refused for another reason than lack of space.
    pub(crate) fn fill_reserve(&mut self, disk: &mut dyn Disk, unused: u64) -> Result<bool, StorageError> {
        if self.reserve.is_some() {
            return Ok(true);
        }
        let bytes = reserve_bytes(self.segment_bytes);
        let created = if self.allowance(disk) >= bytes + unused.min(bytes) {
            disk.set_aside(names::RESERVE, bytes).map_err(failed_or_full("create", names::RESERVE))
        } else {
            Err(StorageError::Full(String::new()))
        };
        match created {
            Ok(()) => {}
            Err(StorageError::Full(_)) if self.spare => {
                self.spare = false;
                if !reuse(disk, names::SPARE, names::RESERVE)? {
                    return Ok(false);
                }
            }
            Err(StorageError::Full(_)) => return Ok(false),
            Err(error) => return Err(error),
        }
        disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        self.reserve = Some(bytes);
        Ok(true)
    }
}

/// Renames a file whose data is not needed. Returns false if another process has removed it.
fn reuse(disk: &mut dyn Disk, from: &str, to: &str) -> Result<bool, StorageError> {
    match disk.rename(from, to) {
        Err(error) if is_missing(&error) => Ok(false),
        renamed => renamed.map(|()| true).map_err(failed(&format!("rename {from} to"), to)),
    }
}

fn allocate(disk: &mut dyn Disk, name: &str, length: u64) -> Result<u64, StorageError> {
    disk.allocate(name, length).map_err(failed_or_full("create", name))?;
    Ok(length)
}

const fn reserve_bytes(segment_bytes: u64) -> u64 {
    if segment_bytes < RESERVE_BYTES { segment_bytes } else { RESERVE_BYTES }
}
