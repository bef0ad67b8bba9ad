//! Reads a whole published snapshot and verifies its checksum.

use std::io::{self, Read};

use atomix_protocol::peer::SnapshotMeta;
use bytes::{Buf, Bytes};

use crate::{StorageError, StorageReader};

/// The maximum number of bytes to request from the reader at a time.
const READ_BYTES: usize = 1 << 20;

/// Reads a whole published snapshot into memory and verifies its checksum.
///
/// This function never returns bytes that became corrupt after the snapshot was published.
///
/// # Errors
/// Returns an error if the device fails, or if the snapshot doesn't match `meta`.
pub fn load(reader: &mut dyn StorageReader, meta: &SnapshotMeta) -> Result<Bytes, StorageError> {
    let mut whole = Vec::new();
    // The read error can be ignored here, because `stream` returns it.
    stream(reader, meta, |bytes| _ = bytes.read_to_end(&mut whole))?;
    Ok(whole.into())
}

/// Calls `consume` with a reader that streams a published snapshot in chunks.
///
/// The reader returns the last chunk only if the whole snapshot passes verification.
///
/// # Errors
/// Returns the same errors as [`load`], regardless of how `consume` handled the failed read.
#[doc(hidden)]
pub fn stream<T>(
    reader: &mut dyn StorageReader,
    meta: &SnapshotMeta,
    consume: impl FnOnce(&mut dyn Read) -> T,
) -> Result<T, StorageError> {
    let mut pieces = SnapshotStream { reader, meta, piece: Bytes::new(), offset: 0, crc: 0, failure: None };
    let consumed = consume(&mut pieces);
    // Verify whatever the consumer didn't read. Corruption may be the reason that it stopped early.
    while pieces.fill()? {
        pieces.piece.clear();
    }
    Ok(consumed)
}

struct SnapshotStream<'a> {
    reader: &'a mut dyn StorageReader,
    meta: &'a SnapshotMeta,
    /// The unread part of the current chunk.
    piece: Bytes,
    /// The offset at which the current chunk ends. `crc` covers all bytes before this offset.
    offset: u64,
    crc: u32,
    failure: Option<StorageError>,
}

impl SnapshotStream<'_> {
    /// Reads the next chunk if necessary, and returns whether there are unread bytes. After a failure, every
    /// call returns the same error.
    fn fill(&mut self) -> Result<bool, StorageError> {
        if self.failure.is_none() && self.piece.is_empty() {
            self.failure = self.read_next().err();
        }
        self.failure.clone().map_or(Ok(!self.piece.is_empty()), Err)
    }

    fn read_next(&mut self) -> Result<(), StorageError> {
        let SnapshotMeta { last, size, checksum, .. } = *self.meta;
        let left = size.saturating_sub(self.offset);
        if left > 0 {
            let wanted = usize::try_from(left).unwrap_or(usize::MAX).min(READ_BYTES);
            let piece = self.reader.snapshot(last, self.offset, wanted)?.filter(|piece| !piece.is_empty());
            self.piece = piece.ok_or_else(|| {
                StorageError::Corrupt(format!("the last {left} bytes of the snapshot at {last} are missing"))
            })?;
            self.offset += self.piece.len() as u64;
            self.crc = crc32c::crc32c_append(self.crc, &self.piece);
        }
        if self.offset >= size && self.crc != checksum {
            return Err(StorageError::Corrupt(format!(
                "the checksum of the snapshot at {last} does not match"
            )));
        }
        Ok(())
    }
}

impl Read for SnapshotStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill().map_err(io::Error::other)?;
        let length = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{ClusterTime, Configuration, EntryId, Index, Term};

    use super::*;
    use crate::{MemoryStorage, Storage};

    #[test]
    fn only_verified_snapshots_are_returned() {
        let data = b"state";
        let meta = SnapshotMeta {
            last: EntryId::new(Term(2), Index(5)),
            size: data.len() as u64,
            checksum: crc32c::crc32c(data),
            time: ClusterTime::ZERO,
            configuration: Configuration::default(),
        };
        let mut storage = MemoryStorage::new();
        let mut writer = storage.snapshot_writer().expect("memory");
        writer.begin(meta.last).and_then(|()| writer.write(data)).expect("memory");
        writer.finish(&meta).and_then(|()| storage.publish(&meta)).expect("verified");
        let mut reader = storage.reader().expect("memory");
        assert_eq!(load(&mut *reader, &meta), Ok(Bytes::from_static(data)));
        for wrong in [
            SnapshotMeta { size: 6, ..meta.clone() },
            SnapshotMeta { size: 4, ..meta.clone() },
            SnapshotMeta { checksum: 1, ..meta.clone() },
            SnapshotMeta { last: EntryId::new(Term(2), Index(4)), ..meta },
        ] {
            let loaded = load(&mut *reader, &wrong);
            assert!(matches!(loaded, Err(StorageError::Corrupt(_))), "{wrong:?}: {loaded:?}");
        }
    }
}
