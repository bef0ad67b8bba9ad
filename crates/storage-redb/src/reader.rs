//! Reads log ranges and snapshot chunks on another thread.

use std::sync::Arc;

use atomix_protocol::{Entry, EntryId, Index};
use atomix_storage::{StorageError, StorageReader, Taken};
use bytes::{Bytes, BytesMut};
use redb::ReadTransaction;

use crate::database::{Problem, Shared};
use crate::tables::{
    LOG, PIECE_BYTES, PIECES, SNAPSHOTS, StoredSnapshot, decode, decode_entry, key_of, unseal,
};

/// Reads the log and snapshots concurrently with the storage thread, using one transaction per call.
#[derive(Debug)]
pub(crate) struct RedbReader {
    pub(crate) shared: Arc<Shared>,
}

impl StorageReader for RedbReader {
    fn entries(
        &mut self,
        from: Index,
        through: Index,
        bytes: u64,
    ) -> Result<Option<Vec<Entry>>, StorageError> {
        if from > through {
            return Ok(None);
        }
        self.shared.read(|transaction| {
            let table = transaction.open_table(LOG)?;
            let mut taken = Taken::new(bytes);
            for (index, item) in (from.0..=through.0).zip(table.range(from.0..=through.0)?) {
                let (key, value) = item?;
                if key.value() != index {
                    break;
                }
                let entry = decode_entry(Index(index), value.value())?;
                let entry =
                    entry.ok_or_else(|| StorageError::Corrupt(format!("entry {index} is corrupt")))?;
                if !taken.take(entry) {
                    break;
                }
            }
            Ok(taken.into_entries())
        })
    }

    fn snapshot(&mut self, last: EntryId, offset: u64, bytes: usize) -> Result<Option<Bytes>, StorageError> {
        self.shared.read(|transaction| {
            let Some((meta, generation)) = stored(transaction, last)? else { return Ok(None) };
            let Some(left) = meta.size.checked_sub(offset) else { return Ok(None) };
            let wanted = usize::try_from(left).unwrap_or(usize::MAX).min(bytes);
            let mut found = BytesMut::with_capacity(wanted);
            read_pieces(transaction, generation, offset, wanted, &mut |piece| {
                found.extend_from_slice(piece);
            })?;
            Ok(Some(found.freeze()))
        })
    }
}

/// Returns a published snapshot's metadata, and the generation under which its pieces are stored.
pub(crate) fn stored(
    transaction: &ReadTransaction,
    last: EntryId,
) -> Result<Option<StoredSnapshot>, Problem> {
    let index = last.index.0;
    let term = last.term.0;
    let Some(value) = transaction.open_table(SNAPSHOTS)?.get((index, term))? else { return Ok(None) };
    match decode::<StoredSnapshot>(&key_of(index, term), value.value()) {
        Some(stored) => Ok(Some(stored)),
        None => Err(StorageError::Corrupt(format!("the description of snapshot {last} is corrupt")).into()),
    }
}

/// Reads `bytes` bytes of a snapshot, starting at `offset`, and passes them to `take` one piece at a time.
///
/// # Errors
/// Returns [`StorageError::Corrupt`] if a piece is missing or corrupt.
pub(crate) fn read_pieces(
    transaction: &ReadTransaction,
    generation: u64,
    offset: u64,
    bytes: usize,
    take: &mut dyn FnMut(&[u8]),
) -> Result<(), Problem> {
    let table = transaction.open_table(PIECES)?;
    let mut number = offset / PIECE_BYTES as u64;
    let mut skip = usize::try_from(offset % PIECE_BYTES as u64).unwrap_or(usize::MAX);
    let mut left = bytes;
    while left > 0 {
        let corrupt = || StorageError::Corrupt(format!("piece {number} of a snapshot is corrupt"));
        let value = table.get((generation, number))?.ok_or_else(corrupt)?;
        let piece = unseal(&key_of(generation, number), value.value()).ok_or_else(corrupt)?;
        let piece = piece.get(skip..).filter(|piece| !piece.is_empty()).ok_or_else(corrupt)?;
        let piece = &piece[..piece.len().min(left)];
        take(piece);
        left -= piece.len();
        number += 1;
        skip = 0;
    }
    Ok(())
}
