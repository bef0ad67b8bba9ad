//! Writes snapshots on the writer's thread, and publishes them on the storage thread.
//!
//! A snapshot's data is stored as fixed-size *pieces*, under a *generation* number that is unique to that
//! snapshot. Publishing a snapshot stores its metadata together with that generation.

use std::sync::Arc;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, mark};
use atomix_storage::{SnapshotWriter, StorageError};
use parking_lot::Mutex;
use redb::{ReadableTable, WriteTransaction};

use crate::database::{Problem, Shared};
use crate::reader::{read_pieces, stored};
use crate::tables::{PIECE_BYTES, PIECES, SNAPSHOTS, StoredSnapshot, decode, encode, key_of, seal};
use crate::version_mark;

/// The number of published snapshots to keep: the newest, and the previous one in case the newest becomes
/// corrupt.
const RETAINED_SNAPSHOTS: usize = 2;

/// The snapshot state that the storage thread and the snapshot writer share.
#[derive(Debug, Default)]
pub(crate) struct SnapshotList {
    /// The published snapshots in the database, oldest first. Invariant: there are at most
    /// [`RETAINED_SNAPSHOTS`].
    pub(crate) published: Vec<SnapshotMeta>,
    /// A complete and durable snapshot that is not published yet.
    finished: Option<StoredSnapshot>,
    /// The generation number of an unpublished snapshot whose data may already be in the database.
    unpublished: Option<u64>,
    /// Each snapshot gets a new generation, so that its pieces never mix with those of an abandoned one.
    pub(crate) next_generation: u64,
}

/// See [`Storage::publish`](atomix_storage::Storage::publish).
pub(crate) fn publish(
    shared: &Shared,
    list: &Mutex<SnapshotList>,
    meta: &SnapshotMeta,
) -> Result<(), StorageError> {
    // Hold the lock throughout, because the writer must not remove the pieces that are being published.
    let mut list = list.lock();
    let last = meta.last;
    let Some((_, generation)) = list.finished.as_ref().filter(|(finished, _)| finished == meta) else {
        return Err(StorageError::BadSnapshot(format!("no finished snapshot ends at {last}")));
    };
    let generation = *generation;
    let (mut published, mut dropped): (Vec<SnapshotMeta>, Vec<SnapshotMeta>) = list
        .published
        .iter()
        .filter(|other| other.last != last)
        .cloned()
        .partition(|other| other.last.index <= last.index);
    // If a follower can't read a snapshot that it received, the next leader may send it an older one. Accept
    // the older snapshot only if all newer ones are corrupt.
    if let Some(newest) = dropped.iter().rfind(|newer| !is_corrupt(shared, newer)) {
        return Err(StorageError::BadSnapshot(format!(
            "the snapshot at {last} is older than the published snapshot at {}",
            newest.last
        )));
    }
    published.push(meta.clone());
    dropped.extend(published.drain(..published.len().saturating_sub(RETAINED_SNAPSHOTS)));
    shared.write(0, |transaction| {
        for meta in &dropped {
            remove(transaction, meta.last, None)?;
        }
        remove(transaction, last, Some(generation))?;
        if transaction
            .open_table(PIECES)?
            .get((generation, 0))?
            .is_some_and(|first| mark::is_in_snapshot(first.value()))
        {
            version_mark::make_final(transaction)?;
        }
        let index = last.index.0;
        let term = last.term.0;
        let value = encode(&key_of(index, term), &(meta, generation));
        transaction.open_table(SNAPSHOTS)?.insert((index, term), value.as_slice())?;
        Ok(())
    })?;
    list.finished = None;
    list.unpublished = None;
    list.published = published;
    Ok(())
}

fn is_corrupt(shared: &Shared, meta: &SnapshotMeta) -> bool {
    let size = usize::try_from(meta.size).unwrap_or(usize::MAX);
    let read = shared.read(|transaction| match stored(transaction, meta.last)? {
        Some((_, generation)) => read_pieces(transaction, generation, 0, size, &mut |_| ()),
        None => Ok(()),
    });
    matches!(read, Err(StorageError::Corrupt(_)))
}

/// Removes the older of two published snapshots.
pub(crate) fn drop_older(shared: &Shared, list: &Mutex<SnapshotList>) -> Result<(), StorageError> {
    let mut list = list.lock();
    let [older, _] = &list.published[..] else { return Ok(()) };
    let older = older.last;
    shared.write(0, |transaction| remove(transaction, older, None))?;
    list.published.remove(0);
    Ok(())
}

/// Removes a published snapshot and its data. The data is kept if its generation number equals `stays`.
pub(crate) fn remove(
    transaction: &WriteTransaction,
    last: EntryId,
    stays: Option<u64>,
) -> Result<(), Problem> {
    let index = last.index.0;
    let term = last.term.0;
    let mut table = transaction.open_table(SNAPSHOTS)?;
    let removed = table.remove((index, term))?;
    let stored = removed.and_then(|value| decode::<StoredSnapshot>(&key_of(index, term), value.value()));
    match stored {
        Some((_, generation)) if Some(generation) != stays => remove_pieces(transaction, generation),
        // There may be no such snapshot, or its pieces may still be needed. If its metadata is corrupt, we
        // can't find the pieces, and the next recovery will remove them.
        _ => Ok(()),
    }
}

pub(crate) fn remove_pieces(transaction: &WriteTransaction, generation: u64) -> Result<(), Problem> {
    let mut pieces = transaction.open_table(PIECES)?;
    Ok(pieces.retain_in((generation, 0)..=(generation, u64::MAX), |_, _| false)?)
}

/// Writes a snapshot's pieces to the database, where they remain invisible until the snapshot is published.
#[derive(Debug)]
pub(crate) struct RedbSnapshotWriter {
    shared: Arc<Shared>,
    list: Arc<Mutex<SnapshotList>>,
    begun: Option<(EntryId, u64)>,
    size: u64,
    crc: u32,
    /// Buffered bytes that don't fill a whole piece yet.
    rest: Vec<u8>,
    /// Number of pieces written.
    pieces: u64,
}

impl RedbSnapshotWriter {
    pub(crate) fn new(shared: Arc<Shared>, list: Arc<Mutex<SnapshotList>>) -> Self {
        RedbSnapshotWriter { shared, list, begun: None, size: 0, crc: 0, rest: Vec::new(), pieces: 0 }
    }

    /// Writes all complete pieces in one transaction. If `all` is `true`, also writes the final, shorter
    /// piece.
    fn store(&mut self, generation: u64, all: bool) -> Result<(), StorageError> {
        let whole = if all { self.rest.len() } else { self.rest.len() / PIECE_BYTES * PIECE_BYTES };
        if whole == 0 {
            return Ok(());
        }
        let first = self.pieces;
        let pieces = self.rest[..whole].chunks(PIECE_BYTES);
        self.pieces += pieces.len() as u64;
        self.shared.write(whole as u64, |transaction| {
            let mut table = transaction.open_table(PIECES)?;
            for (number, piece) in (first..).zip(pieces.clone()) {
                table.insert((generation, number), seal(&key_of(generation, number), piece).as_slice())?;
            }
            Ok(())
        })?;
        self.rest.drain(..whole);
        Ok(())
    }
}

impl SnapshotWriter for RedbSnapshotWriter {
    fn begin(&mut self, last: EntryId) -> Result<(), StorageError> {
        let mut list = self.list.lock();
        list.finished = None;
        self.begun = None;
        self.size = 0;
        self.crc = 0;
        self.pieces = 0;
        self.rest.clear();
        if let Some(generation) = list.unpublished {
            self.shared.write(0, |transaction| remove_pieces(transaction, generation))?;
        }
        let generation = list.next_generation;
        list.next_generation += 1;
        list.unpublished = Some(generation);
        self.begun = Some((last, generation));
        Ok(())
    }

    fn write(&mut self, data: &[u8]) -> Result<(), StorageError> {
        // Leave `begun` as `None` after an error, so that the caller has to start again with `begin`.
        let begun = self
            .begun
            .take()
            .ok_or_else(|| StorageError::BadSnapshot("`write` was called before `begin`".into()))?;
        self.rest.extend_from_slice(data);
        self.store(begun.1, false)?;
        self.size += data.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, data);
        self.begun = Some(begun);
        Ok(())
    }

    fn finish(&mut self, meta: &SnapshotMeta) -> Result<(), StorageError> {
        let begun = self.begun.take();
        let verifies = (self.size, self.crc) == (meta.size, meta.checksum);
        let Some((_, generation)) = begun.filter(|(last, _)| *last == meta.last && verifies) else {
            return Err(StorageError::BadSnapshot(format!(
                "the data written for the snapshot at {} does not match the snapshot's metadata",
                meta.last
            )));
        };
        self.store(generation, true)?;
        self.list.lock().finished = Some((meta.clone(), generation));
        Ok(())
    }

    fn writing(&self) -> Option<EntryId> {
        self.begun.map(|(last, _)| last)
    }

    fn written(&self) -> (u64, u32) {
        (self.size, self.crc)
    }
}
