//! Decides how long new segments are, and manages the segment files that aren't part of the log:
//!
//! - The *spare* is a former segment whose file will be reused for the next one.
//! - The *prepared* segment is the next one, which the disk creates in the background.
//! - The *reserve* becomes a segment only when the disk is full.
//!
//! New segments must leave space for the next snapshot. The state, and therefore the snapshot, can grow by
//! about as much as the log does. A new segment therefore normally takes at most half of the space that the
//! snapshot would leave free. If that is less than a short segment, the disk counts as full.

use atomix_storage::{Space, StorageError};

use crate::disk::{failed, failed_or_full, is_missing, remove};
use crate::names::{self, Listing};
use crate::volume::Volume;
use crate::{Disk, FileOptions};

/// The maximum size of the reserve. A server with a full disk writes only small entries, such as a new
/// leader's no-op or the end of a session.
const RESERVE_BYTES: u64 = 8 << 20;

/// The length of the first segment with the default options. Later segments double in length, so a new server
/// has few zeros to write.
const FIRST_BYTES: u64 = 8 << 20;

/// The usual segment length is divided by this number to get the length of a *short* segment. The log starts
/// one when it leaves a segment early, or when the disk is almost full.
const SHORT_SHARE: u64 = 64;

/// Allocates the files for new segments, and tracks the spare, the prepared segment and the reserve.
#[derive(Debug)]
pub(crate) struct Spares {
    segment_bytes: u64,
    spare: bool,
    /// Length of the reserve, if there is one.
    reserve: Option<u64>,
    /// The number and length of the segment that the disk was asked to prepare. The length is zero if the
    /// request was skipped for lack of space.
    prepared: Option<(u64, u64)>,
    /// The number and length of the segment that new segment lengths are calculated from. Each later segment
    /// is twice as long as the one before, up to `segment_bytes`.
    doubles_from: (u64, u64),
    /// The number of bytes to keep free for the next snapshot.
    pub(crate) kept_free: u64,
}

impl Spares {
    /// Picks up the spare and the reserve that recovery found. Deletes the spare if its length isn't the
    /// configured segment length.
    pub(crate) fn resume(
        disk: &mut dyn Disk,
        options: &FileOptions,
        listing: &Listing,
    ) -> Result<Spares, StorageError> {
        let spare = listing.spare == Some(options.segment_bytes);
        if listing.spare.is_some() && !spare {
            disk.remove(names::SPARE).map_err(failed("remove", names::SPARE))?;
        }
        // Ignore a reserve that is too short, for example because a crash interrupted its creation.
        let reserve = listing.reserve.filter(|length| *length >= reserve_bytes(options.segment_bytes));
        let segment_bytes = options.segment_bytes;
        let first = if *options == FileOptions::default() { FIRST_BYTES } else { segment_bytes };
        let kept_free = listing.snapshots.last().map_or(0, |(_, length)| *length);
        Ok(Spares { segment_bytes, spare, reserve, prepared: None, doubles_from: (1, first), kept_free })
    }

    /// Creates or reuses a file of at least `length` bytes for a new segment, and returns the file's usable
    /// length. The file's name isn't durable yet.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if there is no space, and the reserve is missing or too short.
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
        // If the file is being prepared, always claim it with `allocate`, because a background thread may
        // still be writing to it.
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
        // As a last resort, use up to half of the space that we keep free for the next snapshot. A command
        // that deletes data may be queued behind these entries, and if it deletes enough, the snapshot will
        // fit in the other half.
        let short = length.max(self.short_length());
        match Volume::of(disk) {
            Some(volume) if volume.left_after_snapshot(self.kept_free / 2) >= short => {
                allocate(disk, &name, short)
            }
            _ => allocated,
        }
    }

    /// Returns whether the log should leave a segment of this length before it is full, so that the segment
    /// can be deleted after the next snapshot.
    ///
    /// This requires space for both the snapshot and a new short segment. Otherwise, it is better to keep
    /// using the current segment.
    pub(crate) fn may_end_early(&self, disk: &mut dyn Disk, length: u64) -> bool {
        let short = self.short_length();
        let has_room = |volume: Volume| volume.left_after_snapshot(self.kept_free) >= short;
        length > short && Volume::of(disk).map_or(self.reserve.is_some(), has_room)
    }

    /// Returns how many bytes to cut off the current segment so that the next snapshot fits, or `None` if
    /// that is unnecessary or wouldn't help.
    ///
    /// The segment has `unused` bytes left, and `log_bytes` is the length of the whole log.
    pub(crate) fn snapshot_shortfall(&self, disk: &mut dyn Disk, unused: u64, log_bytes: u64) -> Option<u64> {
        // Besides the snapshot, we need space for the short segment that comes next. Allow the same amount
        // again for small files and rounding.
        let short = self.short_length();
        let lacking =
            self.kept_free.saturating_add(2 * short).saturating_sub(Volume::of(disk)?.left_after_snapshot(0));
        // Leave some unused space in the segment, because other files may take the freed space before the
        // snapshot is written. Also require the log to be large enough that deleting it after the snapshot
        // makes space for a new reserve file.
        let is_worth =
            lacking.saturating_add(short) <= unused && log_bytes >= 2 * reserve_bytes(self.segment_bytes);
        (lacking > 0 && is_worth).then_some(lacking)
    }

    /// Like [`Spares::begin`], but creates a short segment and never uses the spare or the reserve. Later
    /// segments double in length again, starting from this one.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if there is no space.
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

    /// Returns how much of the volume's free space the log may use.
    fn allowance(&self, disk: &mut dyn Disk) -> u64 {
        let slack = reserve_bytes(self.segment_bytes);
        Volume::of(disk).map_or(u64::MAX, |volume| volume.allowance(self.kept_free, slack))
    }

    /// Returns the length for a new segment, or `None` if the volume has no space for one of at least
    /// `needed` bytes (D9).
    ///
    /// `unused` is the space left in the current segment. The state may grow by that much before the new
    /// segment is used.
    fn allowed_length(&self, disk: &mut dyn Disk, segment: u64, needed: u64, unused: u64) -> Option<u64> {
        let (first, length) = self.doubles_from;
        let doubled = length.saturating_mul(1 << segment.saturating_sub(first).min(32));
        let max = self.allowance(disk).saturating_sub(unused) / 2;
        (max >= needed.max(self.short_length())).then(|| doubled.min(self.segment_bytes).min(max))
    }

    /// Asks the disk to prepare the next segment in the background, unless there is a spare. The current
    /// segment has `unused` bytes left.
    pub(crate) fn prepare(&mut self, disk: &mut dyn Disk, segment: u64, unused: u64) {
        if self.prepared.is_none() && !self.spare {
            let length = self.allowed_length(disk, segment, 0, unused);
            self.prepared = Some((segment, length.unwrap_or(0)));
            if let Some(length) = length {
                disk.prepare(&names::segment(segment), length);
            }
        }
    }

    /// Reports the storage's disk usage and headroom, given that the current segment has `unused` bytes left.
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
        // Writing the next snapshot may not free any space. We therefore report space as tight unless another
        // snapshot and two more segments would still fit after it.
        space.is_tight = allowance < self.kept_free.saturating_add(self.segment_bytes.saturating_mul(2));
        Some(space)
    }

    /// Deletes the spare segment, if there is one.
    pub(crate) fn remove_spare(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        if std::mem::take(&mut self.spare) {
            remove(disk, names::SPARE)?;
        }
        Ok(())
    }

    /// Disposes of a segment that the log no longer needs. If its file is full-size and there is no spare
    /// yet, the file is kept for reuse. Otherwise, it is deleted. The caller must sync the directory to make
    /// this durable.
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

    /// Deletes a segment's file. The caller must sync the directory to make this durable.
    pub(crate) fn discard(&mut self, disk: &mut dyn Disk, segment: u64) -> Result<(), StorageError> {
        remove(disk, &names::segment(segment))
    }

    /// Frees space by deleting the spare segment or, if there is none, the reserve. Returns `false` if
    /// neither exists.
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

    /// Creates the reserve if it is missing and there is space. Returns whether the reserve now exists.
    ///
    /// The server accepts new data again once the reserve exists. We therefore also require free space for
    /// the state growth that the current segment's `unused` bytes could cause, up to the reserve's size.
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

/// Renames a file whose contents are no longer needed. Returns `false` if another process deleted the file.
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
