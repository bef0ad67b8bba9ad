//! The scrub on the read thread. A storage without one of its own is read like a follower would need it.

use std::time::Duration;

use atomix_engine::{ScrubPace, ScrubStep};
use atomix_protocol::{Entry, EntryId, Index};
use atomix_storage::{StorageError, StorageReader};

/// At most 5 MiB/s during a pass. A follower's read waits for one step at most.
pub(crate) const PACE: ScrubPace =
    ScrubPace { bytes: 256 << 10, interval: Duration::from_millis(50), pause: Duration::from_secs(10) };

/// The rest of a pass over a storage that has no scrub.
#[derive(Default)]
pub(crate) struct Scrub(Option<Pass>);

/// The newest snapshot and the log after it, as they were when the pass began (D11).
struct Pass {
    /// Last entry and size of the snapshot.
    snapshot: Option<(EntryId, u64)>,
    offset: u64,
    next: Index,
    through: Index,
}

impl Scrub {
    /// Returns the bytes that the step has read. Zero ends the pass.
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
            // A database may be closed while its disk is full. Nothing needs this read, so the pass ends.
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

    /// Reads on. Data that is gone meanwhile was replaced by a newer snapshot, which the next pass reads.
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
