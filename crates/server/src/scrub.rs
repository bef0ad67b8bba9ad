//! The *scrub*, which is the background check of stored data for corruption (D11).
//!
//! The scrub runs on the read thread in small steps, and one complete check is a *pass*. If the storage
//! backend has no scrub, this module reads the newest snapshot and the log after it, as it would for a
//! lagging follower.

use std::time::Duration;

use atomix_engine::{ScrubPace, ScrubStep};
use atomix_protocol::{Entry, EntryId, Index};
use atomix_storage::{StorageError, StorageReader};

/// Limits the background corruption check to 5 MiB/s. Each step is small, because it can delay a read on
/// behalf of a follower.
pub(crate) const PACE: ScrubPace =
    ScrubPace { bytes: 256 << 10, interval: Duration::from_millis(50), pause: Duration::from_secs(10) };

/// Runs the background corruption check one step at a time. If the storage backend has no built-in check,
/// this type also tracks the progress of the current pass.
#[derive(Default)]
pub(crate) struct Scrub(Option<Pass>);

/// The progress of one pass, which reads the newest snapshot and the log entries that follow it. Data written
/// after the pass started isn't included.
struct Pass {
    /// The snapshot's last entry and its size in bytes.
    snapshot: Option<(EntryId, u64)>,
    offset: u64,
    next: Index,
    through: Index,
}

impl Scrub {
    /// Runs one step and returns the number of bytes read. Zero means that the pass is over.
    pub(crate) fn step(
        &mut self,
        reader: &mut dyn StorageReader,
        step: ScrubStep,
    ) -> Result<u64, StorageError> {
        let read = match reader.scrub(step.bytes) {
            Ok(Some(read)) => Ok(read),
            Ok(None) => self.0.get_or_insert_with(|| Pass::new(step)).read(reader, step.bytes),
            Err(error) => Err(error),
        };
        if !matches!(read, Ok(1..)) {
            self.0 = None;
        }
        match read {
            // A storage backend that uses a database may have closed it because the disk is full. Nothing
            // depends on this read, so just end the pass.
            Err(StorageError::Full(_)) => Ok(0),
            read => read,
        }
    }
}

impl Pass {
    fn new(ScrubStep { snapshot, through, .. }: ScrubStep) -> Pass {
        let next = snapshot.map_or(Index::ZERO, |(last, _)| last.index).next();
        Pass { snapshot, offset: 0, next, through }
    }

    /// Reads the next part of the snapshot or the log. Skips data that no longer exists, because a newer
    /// snapshot replaced it and the next pass will read that one.
    fn read(&mut self, reader: &mut dyn StorageReader, bytes: u64) -> Result<u64, StorageError> {
        if let Some((last, _)) = self.snapshot.filter(|(_, size)| self.offset < *size) {
            let data = reader.snapshot(last, self.offset, usize::try_from(bytes).unwrap_or(usize::MAX))?;
            match data.map(|data| data.len() as u64) {
                Some(0) => {
                    let text = format!("the snapshot at {last} ends after {} bytes", self.offset);
                    return Err(StorageError::Corrupt(text));
                }
                Some(read) => {
                    self.offset += read;
                    return Ok(read);
                }
                None => self.snapshot = None,
            }
        }
        if self.next > self.through {
            return Ok(0);
        }
        let entries = reader.entries(self.next, self.through, bytes)?.unwrap_or_default();
        self.next = self.next.plus(entries.len() as u64);
        Ok(entries.iter().map(Entry::weight).sum())
    }
}
