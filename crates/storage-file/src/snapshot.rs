//! Snapshot files, which consist of a 64-byte header, the data, and the metadata (a `SnapshotMeta`).
//!
//! A snapshot is written to a temporary file and synced, and is then *published* by renaming it. A published
//! file may therefore become corrupt, but is never torn by a crash. The file names show which snapshot is the
//! newest. The manifest records it too, so that recovery notices if its file is lost.

use std::io;
use std::sync::Arc;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, codec, mark};
use atomix_storage::{SnapshotWriter, StorageError};
use parking_lot::Mutex;

use crate::disk::{failed, failed_or_full, remove};
use crate::format::{Decoded, HEADER, check_preamble, field, preamble};
use crate::verifying::{Consumer, verify};
use crate::window::ReadFile;
use crate::{Disk, names};

const MAGIC: [u8; 8] = *b"ATOMIXSN";
/// The size of the blocks in which snapshot data is checksummed, so that part of a snapshot can be verified
/// without reading the rest.
pub(crate) const BLOCK_BYTES: usize = 64 << 10;
/// A snapshot is synced each time this many bytes were written. One large sync at the end would delay log
/// syncs, and therefore commits.
const SYNC_BYTES: u64 = 1 << 20;

/// The length of a snapshot's data, and its running CRC at the end of each block. Because the CRCs are
/// cumulative, one pass computes both the block checksums and the overall checksum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockChecksums {
    pub(crate) size: u64,
    crcs: Vec<u32>,
    /// The snapshot's first bytes. They show whether the snapshot contains the version [`mark`], which locks
    /// out servers older than 0.1.3.
    head: Vec<u8>,
}

impl BlockChecksums {
    /// Updates the length and checksums with the next bytes of the snapshot.
    pub(crate) fn take(&mut self, mut data: &[u8]) {
        self.head.extend(data.iter().take(mark::SNAPSHOT_HEAD.len() - self.head.len()));
        while !data.is_empty() {
            let filled = (self.size % BLOCK_BYTES as u64) as usize;
            let (now, later) = data.split_at(data.len().min(BLOCK_BYTES - filled));
            if filled == 0 {
                self.crcs.push(self.crc());
            }
            if let Some(crc) = self.crcs.last_mut() {
                *crc = crc32c::crc32c_append(*crc, now);
            }
            self.size += now.len() as u64;
            data = later;
        }
    }

    /// Returns the CRC of all data.
    pub(crate) fn crc(&self) -> u32 {
        self.crcs.last().copied().unwrap_or(0)
    }

    /// Returns whether `data`, which was read at `offset`, matches its checksums. `offset` must be the start
    /// of a block.
    pub(crate) fn verify(&self, offset: u64, data: &[u8]) -> bool {
        let first = usize::try_from(offset / BLOCK_BYTES as u64).unwrap_or(usize::MAX);
        let mut wanted = self.crcs.get(first..).unwrap_or_default().iter();
        let mut crc = first.checked_sub(1).and_then(|before| self.crcs.get(before)).copied().unwrap_or(0);
        data.chunks(BLOCK_BYTES).all(|block| {
            crc = crc32c::crc32c_append(crc, block);
            wanted.next() == Some(&crc)
        })
    }
}

/// The last entry of a published snapshot, and its checksums if they are known.
pub(crate) type Published = (EntryId, Option<Arc<BlockChecksums>>);

/// The snapshot state that the storage thread, the snapshot writer and the reader share.
#[derive(Debug, Default)]
pub(crate) struct SnapshotList {
    /// The published snapshots, oldest first. Invariant: there are at most two.
    ///
    /// The older one is a fallback in case the newest becomes corrupt. It has no checksums if it was already
    /// the fallback at startup, because recovery stops verifying at the newest valid snapshot.
    published: Vec<Published>,
    /// A complete and durable snapshot that is not published yet.
    finished: Option<(SnapshotMeta, Arc<BlockChecksums>)>,
    /// The published snapshots that the reader failed to read.
    unreadable: Vec<EntryId>,
}

impl SnapshotList {
    /// Returns the checksums of a published snapshot.
    pub(crate) fn checksums(&self, last: EntryId) -> Option<Arc<BlockChecksums>> {
        self.published.iter().find(|(id, _)| *id == last)?.1.clone()
    }

    /// Returns the published snapshots, the newest last.
    pub(crate) fn published(&self) -> &[Published] {
        &self.published
    }

    /// Records that reading a published snapshot failed.
    pub(crate) fn note_unreadable(&mut self, last: EntryId) {
        self.unreadable
            .retain(|id| *id != last && self.published.iter().any(|(published, _)| published == id));
        self.unreadable.push(last);
    }

    /// Returns whether a snapshot is still published, and wasn't replaced by another one with the same name.
    pub(crate) fn has(&self, (last, checksums): &Published) -> bool {
        let address = |checksums: &Option<Arc<BlockChecksums>>| checksums.as_ref().map(Arc::as_ptr);
        self.published.iter().any(|(id, listed)| id == last && address(listed) == address(checksums))
    }
}

/// The storage thread's record of the snapshot files.
pub(crate) struct Snapshots {
    pub(crate) list: Arc<Mutex<SnapshotList>>,
    /// The newest valid snapshot.
    pub(crate) newest: Option<SnapshotMeta>,
    /// All snapshot files, valid or not, ascending by index.
    files: Vec<EntryId>,
    /// Corrupt snapshots, newest first.
    pub(crate) corrupt: Vec<EntryId>,
    /// A snapshot that another version wrote.
    pub(crate) foreign: Option<EntryId>,
    /// The snapshot that this process published most recently.
    pub(crate) published: Option<EntryId>,
}

impl Snapshots {
    /// Finds the newest valid snapshot, and passes the contents of each snapshot that it tries to `consume`.
    pub(crate) fn recover(
        disk: &mut dyn Disk,
        files: &[(EntryId, u64)],
        consume: &mut Consumer<'_>,
    ) -> Result<Snapshots, StorageError> {
        let mut list = SnapshotList::default();
        let mut newest = None;
        let mut corrupt = Vec::new();
        let mut foreign = None;
        for (last, length) in files.iter().rev() {
            if newest.is_some() {
                // Keep one older snapshot as a fallback, without verifying it.
                list.published.insert(0, (*last, None));
                break;
            }
            match verify(disk, *last, *length, consume)? {
                Decoded::Valid((meta, checksums)) => {
                    list.published.push((*last, Some(Arc::new(checksums))));
                    newest = Some(meta);
                }
                Decoded::Foreign => foreign = Some(*last),
                Decoded::Invalid => corrupt.push(*last),
            }
        }
        let files = files.iter().map(|(last, _)| *last).collect();
        Ok(Snapshots { list: Arc::new(Mutex::new(list)), newest, files, corrupt, foreign, published: None })
    }

    /// Returns the last entry of the newest valid snapshot.
    pub(crate) fn usable(&self) -> Option<EntryId> {
        self.newest.as_ref().map(|meta| meta.last)
    }

    /// Returns the last entry of the newest snapshot file, even if that file is corrupt.
    pub(crate) fn newest_file(&self) -> Option<EntryId> {
        self.files.last().copied()
    }

    /// Returns the last entry of the oldest retained snapshot. The log after that entry must be kept too, or
    /// the snapshot would be useless as a fallback.
    pub(crate) fn oldest(&self) -> Option<EntryId> {
        self.list.lock().published.first().map(|(last, _)| *last)
    }

    /// Returns the first bytes of the newest valid snapshot.
    pub(crate) fn newest_head(&self) -> Vec<u8> {
        let checksums = self.usable().and_then(|last| self.list.lock().checksums(last));
        checksums.map(|checksums| checksums.head.clone()).unwrap_or_default()
    }

    /// Returns the first bytes of the finished but unpublished snapshot, or nothing if it doesn't match
    /// `meta`.
    pub(crate) fn head_of(&self, meta: &SnapshotMeta) -> Vec<u8> {
        let list = self.list.lock();
        let finished = list.finished.as_ref().filter(|(finished, _)| finished == meta);
        finished.map(|(_, checksums)| checksums.head.clone()).unwrap_or_default()
    }

    /// See [`Storage::publish`](atomix_storage::Storage::publish).
    pub(crate) fn publish(&mut self, disk: &mut dyn Disk, meta: &SnapshotMeta) -> Result<(), StorageError> {
        let last = meta.last;
        // Hold the lock throughout, because the writer must not start another snapshot in the file that is
        // being renamed.
        let mut list = self.list.lock();
        let Some((_, checksums)) = list.finished.clone().filter(|(finished, _)| finished == meta) else {
            return Err(StorageError::BadSnapshot(format!("no finished snapshot ends at {last}")));
        };
        // If a follower can't read a snapshot that it received, the next leader may send it an older one.
        // Drop any newer snapshots that are unreadable, so that the older one is accepted.
        let SnapshotList { published, unreadable, .. } = &mut *list;
        published.retain(|(id, _)| id.index <= last.index || !unreadable.contains(id));
        unreadable.retain(|id| *id != last);
        if let Some(newest) = list.published.last().filter(|(newest, _)| newest.index > last.index) {
            return Err(StorageError::BadSnapshot(format!(
                "the snapshot at {last} is older than the published snapshot at {}",
                newest.0
            )));
        }
        list.finished = None;
        let name = names::snapshot(last);
        disk.rename(names::UNPUBLISHED, &name).map_err(failed("rename to", &name))?;
        disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        list.published.retain(|(id, _)| *id != last);
        list.published.push((last, Some(checksums)));
        if list.published.len() > 2 {
            list.published.remove(0);
        }
        if !self.files.contains(&last) {
            self.files.push(last);
        }
        self.newest = Some(meta.clone());
        self.published = Some(last);
        Ok(())
    }

    /// Deletes the snapshot files that aren't in the published list, including corrupt ones.
    pub(crate) fn clear(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        let list = self.list.lock();
        let kept = |file: &EntryId| list.published.iter().any(|(id, _)| id == file);
        for file in self.files.extract_if(.., |file| !kept(file)) {
            remove(disk, &names::snapshot(file))?;
        }
        Ok(())
    }

    /// Deletes the older of two snapshots to free space. Returns whether there were two.
    pub(crate) fn drop_older(&mut self, disk: &mut dyn Disk) -> Result<bool, StorageError> {
        let mut list = self.list.lock();
        if list.published.len() < 2 {
            return Ok(false);
        }
        list.published.remove(0);
        drop(list);
        self.clear(disk)?;
        Ok(true)
    }
}

/// Verifies a snapshot file's header and metadata, but not its data, and returns the metadata. `length` is
/// the file's length, if known.
pub(crate) fn describe(
    read: &mut ReadFile<'_>,
    last: EntryId,
    length: Option<u64>,
) -> Result<Decoded<SnapshotMeta>, StorageError> {
    let mut header = [0; HEADER];
    if read(0, &mut header)? < HEADER {
        return Ok(Decoded::Invalid);
    }
    match check_preamble(&header, MAGIC) {
        Decoded::Valid(()) => {}
        Decoded::Foreign => return Ok(Decoded::Foreign),
        Decoded::Invalid => return Ok(Decoded::Invalid),
    }
    let size = u64::from_le_bytes(field(&header, 16));
    let meta_length = u32::from_le_bytes(field(&header, 24));
    let meta_crc = u32::from_le_bytes(field(&header, 28));
    if length.is_some_and(|length| data_at(size).saturating_add(meta_length.into()) != length) {
        return Ok(Decoded::Invalid);
    }
    // Request one extra byte to check that the file ends after the metadata.
    let mut meta = vec![0; meta_length as usize + 1];
    let got = read(data_at(size), &mut meta)?;
    meta.pop();
    if got != meta.len() || crc32c::crc32c(&meta) != meta_crc {
        return Ok(Decoded::Invalid);
    }
    let Ok(meta) = codec::from_bytes::<SnapshotMeta>(&meta) else { return Ok(Decoded::Foreign) };
    Ok(if meta.last == last && meta.size == size { Decoded::Valid(meta) } else { Decoded::Invalid })
}

fn encode_header(meta: &SnapshotMeta, encoded_meta: &[u8]) -> [u8; HEADER] {
    let length =
        u32::try_from(encoded_meta.len()).expect("snapshot metadata should be much smaller than 4 GiB");
    preamble(MAGIC)
        .put(meta.size.to_le_bytes())
        .put(length.to_le_bytes())
        .put(crc32c::crc32c(encoded_meta).to_le_bytes())
        .put(meta.last.index.0.to_le_bytes())
        .put(meta.last.term.0.to_le_bytes())
        .seal(0)
}

/// Converts an offset in a snapshot's data to an offset in its file.
pub(crate) fn data_at(offset: u64) -> u64 {
    (HEADER as u64).saturating_add(offset)
}

/// Writes a snapshot to the temporary file. The writer runs on a separate thread, with its own disk handle.
pub(crate) struct FileSnapshotWriter {
    disk: Box<dyn Disk>,
    list: Arc<Mutex<SnapshotList>>,
    begun: Option<EntryId>,
    checksums: BlockChecksums,
    /// Bytes written since the last sync.
    unsynced: u64,
}

impl FileSnapshotWriter {
    pub(crate) fn new(disk: Box<dyn Disk>, list: Arc<Mutex<SnapshotList>>) -> Self {
        FileSnapshotWriter { disk, list, begun: None, checksums: BlockChecksums::default(), unsynced: 0 }
    }

    fn seal(&mut self, meta: &SnapshotMeta) -> io::Result<()> {
        let encoded = codec::to_bytes(meta);
        self.disk.write_at(names::UNPUBLISHED, data_at(meta.size), &[&encoded])?;
        self.disk.write_at(names::UNPUBLISHED, 0, &[&encode_header(meta, &encoded)])?;
        self.disk.sync(names::UNPUBLISHED)
    }
}

/// Turns an I/O error into a [`StorageError`]. On a full disk it also deletes the unfinished snapshot,
/// because the log needs the space.
fn note(disk: &mut dyn Disk, result: io::Result<()>, what: &str) -> Result<(), StorageError> {
    let result = result.map_err(failed_or_full(what, names::UNPUBLISHED));
    if matches!(result, Err(StorageError::Full(_))) {
        remove(disk, names::UNPUBLISHED)?;
    }
    result
}

impl SnapshotWriter for FileSnapshotWriter {
    fn begin(&mut self, last: EntryId) -> Result<(), StorageError> {
        let mut list = self.list.lock();
        list.finished = None;
        self.begun = None;
        self.checksums = BlockChecksums::default();
        self.unsynced = 0;
        let created = self.disk.allocate(names::UNPUBLISHED, HEADER as u64);
        note(&mut *self.disk, created, "create")?;
        self.begun = Some(last);
        Ok(())
    }

    fn write(&mut self, data: &[u8]) -> Result<(), StorageError> {
        // Leave `begun` as `None` after an error, so that the caller has to start again with `begin`.
        let begun = self
            .begun
            .take()
            .ok_or_else(|| StorageError::BadSnapshot("`write` was called before `begin`".into()))?;
        let written = self.disk.write_at(names::UNPUBLISHED, data_at(self.checksums.size), &[data]);
        note(&mut *self.disk, written, "write")?;
        self.checksums.take(data);
        self.unsynced += data.len() as u64;
        if self.unsynced >= SYNC_BYTES {
            let synced = self.disk.sync(names::UNPUBLISHED);
            note(&mut *self.disk, synced, "sync")?;
            self.unsynced = 0;
        }
        self.begun = Some(begun);
        Ok(())
    }

    fn finish(&mut self, meta: &SnapshotMeta) -> Result<(), StorageError> {
        let begun = self.begun.take();
        let verifies = (self.checksums.size, self.checksums.crc()) == (meta.size, meta.checksum);
        if begun != Some(meta.last) || !verifies {
            return Err(StorageError::BadSnapshot(format!(
                "the data written for the snapshot at {} does not match the snapshot's metadata",
                meta.last
            )));
        }
        let sealed = self.seal(meta);
        note(&mut *self.disk, sealed, "write")?;
        let checksums = Arc::new(self.checksums.clone());
        self.list.lock().finished = Some((meta.clone(), checksums));
        Ok(())
    }

    fn writing(&self) -> Option<EntryId> {
        self.begun
    }

    fn written(&self) -> (u64, u32) {
        (self.checksums.size, self.checksums.crc())
    }
}
