//! Reads log ranges and snapshot chunks on another thread.

use std::sync::Arc;

use atomix_protocol::{Entry, EntryId, EntryKind, Index};
use atomix_storage::{StorageError, StorageReader, Taken};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::catalog::{Catalog, Location, POINT_BYTES};
use crate::disk::{failed, is_missing};
use crate::format::Kind;
use crate::scrub::Scrub;
use crate::snapshot::{BLOCK_BYTES, SnapshotList, data_at};
use crate::window::Window;
use crate::{Disk, names};

/// Reads the log and snapshots concurrently with the storage thread.
///
/// Positions from the catalog remain valid during a read, because durable records are never overwritten. A
/// segment may be deleted during a read, but its entries are removed from the catalog first.
pub(crate) struct FileReader {
    pub(crate) disk: Box<dyn Disk>,
    pub(crate) catalog: Arc<Mutex<Catalog>>,
    pub(crate) list: Arc<Mutex<SnapshotList>>,
    /// `None` in read-only storage, which doesn't scrub its files.
    pub(crate) scrub: Option<Scrub>,
}

/// A read request and its progress.
struct Request {
    taken: Taken,
    /// The index of the next entry to read.
    next: Index,
    through: Index,
}

impl FileReader {
    /// Reads the requested entries from one run of consecutive entries, starting at `from`. Returns `false`
    /// if the read must stop, because it reached its size limit or the remaining entries were removed.
    fn take_run(&mut self, from: Location, request: &mut Request) -> Result<bool, StorageError> {
        let disk = &mut self.disk;
        let mut read = |segment, offset, buffer: &mut [u8]| {
            let name = names::segment(segment);
            match disk.read_at(&name, offset, buffer) {
                // The segment was compacted during the read. Treat it like the end of the file.
                Err(error) if is_missing(&error) => Ok(0),
                result => result.map_err(failed("read", &name)),
            }
        };
        let mut window =
            Window::new(&mut read, from.segment, request.taken.room().saturating_add(POINT_BYTES));
        let through = from.through.min(request.through);
        let mut at = from.offset;
        while request.next <= through {
            let Some(record) = window.record(at, from.seed)? else {
                let there = self.catalog.lock().locate(request.next);
                // If a compaction or truncation removed the entry during the read, this isn't corruption.
                let is_gone = there.is_none_or(|there| there.segment != from.segment);
                if is_gone {
                    return Ok(false);
                }
                let name = names::segment(from.segment);
                let text = format!("{name} at {at}: the record before entry {} is corrupt", request.next);
                return Err(StorageError::Corrupt(text));
            };
            let header = record.header;
            if header.kind == Kind::Entry && header.id.index == request.next {
                let Some(kind) = EntryKind::from_number(header.entry_kind) else {
                    let text =
                        format!("log entry {} has a type that this version doesn't support", header.id);
                    return Err(StorageError::OtherVersion(text));
                };
                let payload = window.payload(at, header.length)?;
                if !request.taken.take(Entry { id: header.id, time: header.time, kind, payload }) {
                    return Ok(false);
                }
                request.next = header.id.index.next();
            }
            at = record.end;
        }
        Ok(true)
    }
}

impl StorageReader for FileReader {
    fn entries(
        &mut self,
        from: Index,
        through: Index,
        bytes: u64,
    ) -> Result<Option<Vec<Entry>>, StorageError> {
        let mut request = Request { taken: Taken::new(bytes), next: from, through };
        while request.next <= through {
            let location = self.catalog.lock().locate(request.next);
            let Some(location) = location else { break };
            if !self.take_run(location, &mut request)? {
                break;
            }
        }
        Ok(request.taken.into_entries())
    }

    fn snapshot(&mut self, last: EntryId, offset: u64, bytes: usize) -> Result<Option<Bytes>, StorageError> {
        let Some(checksums) = self.list.lock().checksums(last) else { return Ok(None) };
        let Some(left) = checksums.size.checked_sub(offset) else { return Ok(None) };
        // Read whole blocks, because checksums are kept per block and we must never return unverified bytes.
        let before = offset % BLOCK_BYTES as u64;
        let wanted = usize::try_from(left).unwrap_or(usize::MAX).min(bytes);
        if wanted == 0 {
            return Ok(Some(Bytes::new()));
        }
        let end = (offset + wanted as u64).next_multiple_of(BLOCK_BYTES as u64).min(checksums.size);
        let mut buffer = vec![0; usize::try_from(end - (offset - before)).unwrap_or(usize::MAX)];
        let name = names::snapshot(last);
        let read = self.disk.read_at(&name, data_at(offset - before), &mut buffer);
        if !read
            .as_ref()
            .is_ok_and(|read| *read == buffer.len() && checksums.verify(offset - before, &buffer))
        {
            let mut list = self.list.lock();
            // If another snapshot replaced this one during the read, this isn't corruption.
            if !list.has(&(last, Some(checksums))) {
                return Ok(None);
            }
            list.note_unreadable(last);
            match read {
                Err(error) if !is_missing(&error) => return Err(failed("read", &name)(error)),
                Err(_) => return Err(StorageError::Corrupt(format!("{name}: is missing"))),
                Ok(_) => {}
            }
            return Err(StorageError::Corrupt(format!(
                "{name} at {}: the checksum does not match",
                data_at(offset)
            )));
        }
        let before = usize::try_from(before).unwrap_or(usize::MAX);
        Ok(Some(Bytes::from(buffer).slice(before..before + wanted)))
    }

    fn scrub(&mut self, bytes: u64) -> Result<Option<u64>, StorageError> {
        self.scrub.as_mut().map(|scrub| scrub.step(&mut *self.disk, bytes)).transpose()
    }
}
