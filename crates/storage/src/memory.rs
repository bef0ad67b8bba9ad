//! An in-memory storage backend.

use std::sync::Arc;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, EntryId, Index, WriteBatch};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::{Recovered, SnapshotWriter, Storage, StorageError, StorageReader, Taken};

/// A [`Storage`] that keeps everything in memory.
///
/// All clones share the same data. To simulate a restart, pass a clone to the new server, which then finds
/// the data as it would on a disk.
///
/// Only the clone that recovered most recently may write. A killed server whose thread is still running
/// therefore can't change its successor's data.
#[derive(Clone, Debug, Default)]
pub struct MemoryStorage {
    image: Arc<Mutex<Image>>,
    /// The value of `Image::recoveries` when this clone of the storage last performed recovery.
    recovery: u64,
}

#[derive(Debug, Default)]
struct Image {
    /// How many times any clone has recovered.
    recoveries: u64,
    recovered: Recovered,
    /// The ID of the entry immediately before the first one in `entries`. Invariant: the indexes are
    /// consecutive from there on.
    base: EntryId,
    entries: Vec<Entry>,
    published: Option<(SnapshotMeta, Bytes)>,
    finished: Option<(SnapshotMeta, Bytes)>,
}

impl MemoryStorage {
    /// Creates an empty storage.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Locks the data for writing. Fails if another clone recovered after this one did.
    fn owned(&self) -> Result<MutexGuard<'_, Image>, StorageError> {
        let image = self.image.lock();
        match image.recoveries == self.recovery {
            true => Ok(image),
            false => Err(StorageError::Failed("another server has taken over this storage".into())),
        }
    }
}

impl Image {
    fn position(&self, index: Index) -> Option<usize> {
        let offset = index.0.checked_sub(self.base.index.0)?.checked_sub(1)?;
        usize::try_from(offset).ok().filter(|offset| *offset < self.entries.len())
    }

    fn id_at(&self, index: Index) -> Option<EntryId> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.position(index).map(|position| self.entries[position].id)
    }

    fn truncate_after(&mut self, id: EntryId) {
        if self.id_at(id.index) == Some(id) {
            let keep = usize::try_from(id.index.since(self.base.index)).unwrap_or(usize::MAX);
            self.entries.truncate(keep);
        } else {
            self.entries.clear();
            self.base = id;
        }
    }
}

impl Storage for MemoryStorage {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        let mut image = self.image.lock();
        image.recoveries += 1;
        self.recovery = image.recoveries;
        image.finished = None;
        let start = image.published.as_ref().map_or(EntryId::ZERO, |(meta, _)| meta.last);
        if image.id_at(start.index) != Some(start) {
            // The log doesn't contain the snapshot's last entry. Discard the log, because Raft will continue
            // immediately after the snapshot.
            image.truncate_after(start);
        }
        image.entries.iter().filter(|e| e.id.index > start.index).cloned().for_each(entry);
        let mut recovered = image.recovered.clone();
        recovered.snapshot = image.published.as_ref().map(|(meta, _)| meta.clone());
        Ok(recovered)
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        let mut image = self.owned()?;
        if let Some(identity) = batch.identity {
            image.recovered.identity = Some(identity);
        }
        if let Some(configuration) = &batch.configuration {
            image.recovered.configuration = Some(configuration.clone());
        }
        if let Some(abstention) = batch.abstention {
            image.recovered.abstention = abstention;
        }
        if let Some(hard_state) = batch.hard_state {
            image.recovered.hard_state = hard_state;
        }
        if let Some(id) = batch.truncate_after {
            image.truncate_after(id);
        }
        for entry in &batch.entries {
            let last = image.entries.last().map_or(image.base, |e| e.id);
            let continues = entry.id.index == last.index.next() && entry.id.term >= last.term;
            assert!(
                continues,
                "a batch must start where the log ends and have no gaps, but {entry:?} follows {last:?}"
            );
            image.entries.push(entry.clone());
        }
        Ok(())
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        let mut image = self.owned()?;
        let last = snapshot.last;
        if image.finished.as_ref().is_none_or(|(meta, _)| meta != snapshot) {
            return Err(StorageError::BadSnapshot(format!("no finished snapshot ends at {last}")));
        }
        if let Some((newest, _)) =
            image.published.as_ref().filter(|(newest, _)| newest.last.index > last.index)
        {
            return Err(StorageError::BadSnapshot(format!(
                "the snapshot at {last} is older than the published snapshot at {}",
                newest.last
            )));
        }
        image.published = image.finished.take();
        Ok(())
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        let mut image = self.owned()?;
        let covered = image.published.as_ref().map_or(Index::ZERO, |(meta, _)| meta.last.index);
        if let Some(position) = image.position(through.min(covered)) {
            image.base = image.entries[position].id;
            image.entries.drain(..=position);
        }
        Ok(())
    }

    fn set_aside(&mut self) -> Result<(), StorageError> {
        *self.owned()? = Image { recoveries: self.recovery, ..Image::default() };
        Ok(())
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        Ok(Box::new(MemoryWriter { image: self.image.clone(), begun: None, data: Vec::new() }))
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        Ok(Box::new(MemoryReader { image: self.image.clone() }))
    }
}

struct MemoryWriter {
    image: Arc<Mutex<Image>>,
    begun: Option<EntryId>,
    data: Vec<u8>,
}

impl SnapshotWriter for MemoryWriter {
    fn begin(&mut self, last: EntryId) -> Result<(), StorageError> {
        self.begun = Some(last);
        self.data.clear();
        self.image.lock().finished = None;
        Ok(())
    }

    fn write(&mut self, data: &[u8]) -> Result<(), StorageError> {
        if self.begun.is_none() {
            return Err(StorageError::BadSnapshot("`write` was called before `begin`".into()));
        }
        self.data.extend_from_slice(data);
        Ok(())
    }

    fn finish(&mut self, meta: &SnapshotMeta) -> Result<(), StorageError> {
        let begun = self.begun.take();
        let data = Bytes::from(std::mem::take(&mut self.data));
        let verifies = data.len() as u64 == meta.size && crc32c::crc32c(&data) == meta.checksum;
        if begun != Some(meta.last) || !verifies {
            return Err(StorageError::BadSnapshot(format!(
                "the data written for the snapshot at {} does not match the snapshot's metadata",
                meta.last
            )));
        }
        self.image.lock().finished = Some((meta.clone(), data));
        Ok(())
    }

    fn writing(&self) -> Option<EntryId> {
        self.begun
    }

    fn written(&self) -> (u64, u32) {
        (self.data.len() as u64, crc32c::crc32c(&self.data))
    }
}

struct MemoryReader {
    image: Arc<Mutex<Image>>,
}

impl StorageReader for MemoryReader {
    fn entries(
        &mut self,
        from: Index,
        through: Index,
        bytes: u64,
    ) -> Result<Option<Vec<Entry>>, StorageError> {
        let image = self.image.lock();
        let Some(start) = image.position(from) else { return Ok(None) };
        let mut taken = Taken::new(bytes);
        for entry in image.entries[start..].iter().take_while(|e| e.id.index <= through) {
            if !taken.take(entry.clone()) {
                break;
            }
        }
        Ok(taken.into_entries())
    }

    fn snapshot(&mut self, last: EntryId, offset: u64, bytes: usize) -> Result<Option<Bytes>, StorageError> {
        let image = self.image.lock();
        let Some((meta, data)) = &image.published else { return Ok(None) };
        let Ok(offset) = usize::try_from(offset) else { return Ok(None) };
        if meta.last != last || offset > data.len() {
            return Ok(None);
        }
        Ok(Some(data.slice(offset..data.len().min(offset.saturating_add(bytes)))))
    }
}
