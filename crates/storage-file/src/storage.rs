//! `FileStorage`, which implements the `Storage` trait by combining the manifest, the log and the snapshots.

use std::collections::BTreeMap;
use std::fmt;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, Index, WriteBatch};
use atomix_storage::{Recovered, SnapshotWriter, Space, Storage, StorageError, StorageReader};

use crate::disk::failed;
use crate::format::MARK_BYTES;
use crate::log::Log;
use crate::manifest::{Manifest, Manifests};
use crate::names;
use crate::reader::FileReader;
use crate::recovery::{Fit, Survey, Verdict};
use crate::scrub::Scrub;
use crate::set_aside;
use crate::snapshot::{FileSnapshotWriter, Snapshots, data_at};
use crate::verifying::Consumer;
use crate::version_mark::VersionMark;
use crate::{Disk, FileOptions};

/// A [`Storage`] that keeps all of a server's data in the files of one directory.
// Implements D5 of protocol/disks.md.
pub struct FileStorage {
    disk: Box<dyn Disk>,
    options: FileOptions,
    /// `None` before recovery.
    open: Option<OpenFiles>,
    /// The first fatal error. Once this is set, nothing more is written.
    failed: Option<StorageError>,
}

struct OpenFiles {
    manifests: Manifests,
    log: Log,
    snapshots: Snapshots,
    version_mark: VersionMark,
    /// Index up to which the server allows compaction.
    compactable: Index,
}

impl fmt::Debug for FileStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStorage")
            .field("options", &self.options)
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

impl FileStorage {
    /// Creates a storage on top of `disk`. Nothing is read or written until you call [`Storage::recover`].
    ///
    /// # Errors
    /// Returns [`StorageError::Unusable`] if the segment size in `options` is less than
    /// [`FileOptions::SEGMENT_BYTES_MIN`].
    pub fn open(disk: Box<dyn Disk>, options: FileOptions) -> Result<FileStorage, StorageError> {
        if options.segment_bytes < FileOptions::SEGMENT_BYTES_MIN {
            let least = FileOptions::SEGMENT_BYTES_MIN;
            let given = options.segment_bytes;
            return Err(StorageError::Unusable(format!(
                "the log segment size must be at least {least} bytes, but it is set to {given}"
            )));
        }
        Ok(FileStorage { disk, options, open: None, failed: None })
    }

    /// Runs an operation unless the storage already failed, and remembers the error if it is fatal.
    fn run<T>(
        &mut self,
        call: impl FnOnce(&mut dyn Disk, &mut OpenFiles) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let open = self.open.as_mut().expect("`recover` must be called before all other methods");
        let result = call(&mut *self.disk, open);
        self.note(result)
    }

    /// Remembers the error in `result` if it is fatal. Only `Full` and `BadSnapshot` aren't fatal, because
    /// they leave the storage in a known state.
    fn note<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &result
            && !matches!(error, StorageError::Full(_) | StorageError::BadSnapshot(_))
        {
            self.failed = Some(error.clone());
        }
        result
    }

    fn recover_all(
        &mut self,
        snapshot: &mut Consumer<'_>,
        entry: &mut dyn FnMut(Entry),
    ) -> Result<Recovered, StorageError> {
        let disk = &mut *self.disk;
        set_aside::finish(disk)?;
        let mut version_mark = VersionMark::default();
        let mut survey = Survey::of(disk, snapshot, &mut |found| {
            version_mark.note(&found);
            entry(found);
        })?;
        if let Some(refusal) = survey.refusal() {
            return Err(refusal);
        }
        let manifests = recover_manifest(disk, &mut survey)?;
        if survey.listing.unpublished {
            disk.remove(names::UNPUBLISHED).map_err(failed("remove", names::UNPUBLISHED))?;
        }
        let log = Log::resume(disk, &self.options, &survey)?;
        // Files may have been renamed or created right before a crash, so their names may not be durable yet.
        disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        let damage = survey.corruption();
        let start = survey.usable_snapshot();
        let conflicting = survey.is_conflicting();
        let Survey { snapshots, facts, scanned, listing, .. } = survey;
        scanned.kept.iter().for_each(|kept| version_mark.note(kept));
        let is_corrupt = !damage.is_empty() || manifests.current().repair_until.is_some();
        version_mark.resume(disk, listing.has_version_mark, &snapshots.newest_head(), is_corrupt)?;
        let mut open = OpenFiles { manifests, log, snapshots, version_mark, compactable: Index::ZERO };
        if conflicting {
            let truncation = WriteBatch { truncate_after: Some(start), ..WriteBatch::default() };
            match open.write(disk, &truncation) {
                Err(StorageError::Full(_)) => open.log.defer(start),
                written => {
                    written?;
                    open.log.mark(disk)?;
                }
            }
        } else {
            open.note_newest(disk)?;
        }
        if open.manifests.current().repair_until.is_none() {
            open.log.remove_abandoned(disk)?;
        }
        open.log.fill_reserve(disk)?;
        if matches!(facts.fit, Fit::Joined | Fit::Short) {
            scanned.kept.into_iter().for_each(entry);
        }
        let Manifest { identity, hard_state, configuration, repair_until, .. } =
            open.manifests.current().clone();
        let configuration = configuration.as_deref().cloned();
        let snapshot = open.snapshots.newest.clone();
        self.open = Some(open);
        Ok(Recovered { identity, hard_state, configuration, abstention: repair_until, snapshot, damage })
    }
}

/// Makes both copies of the manifest valid and durable. If acknowledged entries may have been lost, also
/// records the index that the log must reach before the server may vote (D4).
///
/// This must happen before the log is changed. If the disk is full, the update is deferred, and no batch can
/// be written until it succeeds.
fn recover_manifest(disk: &mut dyn Disk, survey: &mut Survey) -> Result<Manifests, StorageError> {
    let mut manifests = Manifests::resume(&survey.copies);
    if survey.verdict == Verdict::Fresh {
        return Ok(manifests);
    }
    let manifest = Manifest { repair_until: survey.repair_until(), ..manifests.current().clone() };
    let mut stored = manifests.store(disk, manifest.clone());
    for (name, length) in
        [(names::SPARE, &mut survey.listing.spare), (names::RESERVE, &mut survey.listing.reserve)]
    {
        if matches!(stored, Err(StorageError::Full(_))) && length.take().is_some() {
            // The manifest is more important than spare files.
            disk.remove(name).map_err(failed("remove", name))?;
            stored = manifests.store(disk, manifest.clone());
        }
    }
    match stored {
        Err(StorageError::Full(_)) => manifests.defer(manifest),
        stored => stored?,
    }
    Ok(manifests)
}

impl OpenFiles {
    /// Makes a batch durable. Returns whether the log was written to, in which case the caller must update
    /// the sync mark.
    fn write(&mut self, disk: &mut dyn Disk, batch: &WriteBatch) -> Result<bool, StorageError> {
        self.version_mark.before_batch(disk, batch)?;
        let batch = &*self.log.with_deferred(batch);
        if batch.abstention == Some(None) && self.log.ends_corrupt() {
            // The repair finished without writing anything to the log, so the log still ends in corruption.
            // Write a no-op truncation, so that the next recovery skips the corruption instead of reporting
            // it again.
            let last = self.log.catalog().lock().last();
            self.write(disk, &WriteBatch { truncate_after: Some(last), ..WriteBatch::default() })?;
            self.log.mark(disk)?;
        }
        // Make the manifest durable before the entries. Record any truncation in it too, because recovery
        // needs to know about truncations before it reads the log.
        let mut manifest = self.manifest().with(batch);
        if let Some(id) = batch.truncate_after {
            let lowest = manifest.truncated.map_or(id.index, |(_, lowest)| lowest.min(id.index));
            manifest.truncated = Some((self.log.next_segment(), lowest));
        }
        self.manifests.store(disk, manifest)?;
        let has_log = batch.truncate_after.is_some() || !batch.entries.is_empty();
        if has_log {
            let identity = self.manifests.current().identity;
            self.log.write(disk, identity, batch)?;
            let snapshot = self.snapshots.usable().map_or(Index::ZERO, |last| last.index);
            self.version_mark.after_batch(disk, batch, snapshot)?;
            self.note_newest(disk)?;
        }
        if batch.abstention == Some(None) {
            self.log.remove_abandoned(disk)?;
        }
        Ok(has_log)
    }

    fn publish(&mut self, disk: &mut dyn Disk, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        if *self.manifests.current() == Manifest::default() {
            // Nothing was written yet, so create the manifest first. If recovery found a snapshot without a
            // manifest, it would conclude that the identity, term and vote were lost.
            self.manifests.store(disk, Manifest::default())?;
        }
        self.version_mark.before_snapshot(disk, &self.snapshots.head_of(snapshot))?;
        self.snapshots.publish(disk, snapshot)?;
        self.note_newest(disk)?;
        self.snapshots.clear(disk)
    }

    /// Starts a new, short segment if possible, so that all existing segments can be deleted after the next
    /// snapshot (D9). A segment can only be started by writing a batch, so this method writes a no-op
    /// truncation.
    fn end_segment(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        if self.manifests.current().repair_until.is_some() || !self.log.may_end_early(disk) {
            return Ok(());
        }
        let last = self.log.catalog().lock().last();
        self.log.ends_early = true;
        let written = self.write(disk, &WriteBatch { truncate_after: Some(last), ..WriteBatch::default() });
        self.log.ends_early = false;
        match written {
            Ok(_) => self.log.mark(disk),
            Err(StorageError::Full(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Replaces any corrupt copy of the manifest, and the sync mark if it is unreadable. Returns `false` if
    /// there was no space.
    fn repair_small_files(&mut self, disk: &mut dyn Disk) -> Result<bool, StorageError> {
        match self.manifests.repair(disk).and_then(|()| self.log.repair_mark(disk)) {
            Err(StorageError::Full(_)) => Ok(false),
            repaired => repaired.map(|()| true),
        }
    }

    /// Returns the name and minimum length of each file that should exist.
    fn expected_files(&self) -> Vec<(String, u64)> {
        let mut files = Vec::new();
        if self.manifests.settled.lock().is_some() {
            files.extend(names::MANIFESTS.map(|name| (name.to_owned(), 0)));
        }
        if self.log.mark.exists() {
            files.push((names::MARK.to_owned(), MARK_BYTES));
        }
        for (last, checksums) in self.snapshots.list.lock().published() {
            files.push((
                names::snapshot(*last),
                checksums.as_ref().map_or(0, |checksums| data_at(checksums.size)),
            ));
        }
        files.extend(
            self.log.segments.lock().iter().map(|segment| (names::segment(segment.number), segment.length)),
        );
        files
    }

    /// Removes log entries that neither the server nor the oldest snapshot needs.
    fn compact(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        match self.snapshots.oldest() {
            Some(oldest) => self.log.compact(disk, self.compactable.min(oldest.index)),
            // Even without a snapshot, we can remove a possibly corrupt segment if it contains no entries.
            None if self.log.has_distrusted() => self.log.compact(disk, Index::ZERO),
            None => Ok(()),
        }
    }

    /// Returns the current manifest, updated with the newest segment and snapshot.
    fn manifest(&self) -> Manifest {
        let current = self.manifests.current();
        let (segment, segment_base) = self.log.newest_segment();
        // Never lower the segment number in the manifest. If that segment was lost, its number must remain
        // there until a newer segment exists, so that recovery still notices the loss.
        let (segment, segment_base) = if segment > current.segment {
            (segment, segment_base)
        } else {
            (current.segment, current.segment_base)
        };
        // Use the newer of the snapshot on disk and the recorded one. The manifest is out of date if the
        // server crashed between publishing a snapshot and recording it.
        let known = self.snapshots.usable().into_iter().chain(current.snapshot);
        let known = known.max_by_key(|last| (last.index, last.term));
        let snapshot = self.snapshots.published.or(known);
        // Forget the truncations once the segments that contain them were compacted.
        let truncated = current.truncated.filter(|(segment, _)| *segment >= self.log.oldest_segment());
        Manifest { truncated, segment, segment_base, snapshot, ..current.clone() }
    }

    /// Records the newest segment and snapshot in the manifest, so that recovery notices if they are lost.
    fn note_newest(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        let manifest = self.manifest();
        if manifest == *self.manifests.current() {
            return Ok(());
        }
        match self.manifests.store(disk, manifest) {
            // The segment or snapshot itself is already durable, so leave the manifest update to the next
            // write.
            Err(StorageError::Full(_)) => Ok(()),
            result => result,
        }
    }
}

impl Storage for FileStorage {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        self.recover_streaming(&mut |_, _| (), entry)
    }

    fn recover_streaming(
        &mut self,
        snapshot: &mut Consumer<'_>,
        entry: &mut dyn FnMut(Entry),
    ) -> Result<Recovered, StorageError> {
        assert!(self.open.is_none() && self.failed.is_none(), "`recover` must be called only once");
        let result = self.recover_all(snapshot, entry);
        self.note(result)
    }

    fn may_be_a_copy(&mut self) -> bool {
        self.disk.may_be_a_copy()
    }

    fn acknowledge_copy(&mut self) {
        self.disk.acknowledge_copy();
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        self.write_and_tell(batch, &mut || {})
    }

    fn write_and_tell(&mut self, batch: &WriteBatch, durable: &mut dyn FnMut()) -> Result<(), StorageError> {
        if batch.is_empty() {
            if let Some(error) = &self.failed {
                return Err(error.clone());
            }
            durable();
            return Ok(());
        }
        self.run(|disk, open| {
            let has_log = open.write(disk, batch)?;
            durable();
            // The batch is durable even without the sync mark, so we update the mark after notifying the
            // caller.
            if has_log { open.log.mark(disk) } else { Ok(()) }
        })
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        self.run(|disk, open| open.publish(disk, snapshot))
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        self.run(|disk, open| {
            open.compactable = open.compactable.max(through);
            open.compact(disk)
        })
    }

    fn has_room(&mut self) -> Result<bool, StorageError> {
        self.run(|disk, open| {
            if open.log.fill_reserve(disk)? {
                return Ok(true);
            }
            // The older snapshot is only a fallback. Free space by deleting it, along with the log entries
            // that only it needs.
            open.snapshots.drop_older(disk)?;
            open.compact(disk)?;
            open.log.fill_reserve(disk)
        })
    }

    fn space(&mut self) -> Option<Space> {
        self.open.as_ref()?.log.space(&mut *self.disk)
    }

    fn keep_free(&mut self, bytes: u64) {
        if let Some(open) = &mut self.open {
            open.log.spares.kept_free = bytes;
        }
    }

    fn prepare_reclaim(&mut self) -> Result<(), StorageError> {
        self.run(|disk, open| {
            if open.manifests.current().repair_until.is_none() {
                open.log.free_space_for_snapshot(disk)?;
            }
            open.end_segment(disk)
        })
    }

    // The newer snapshot isn't read again first, because that would delay writes to the log. The older one is
    // deleted even if the newer one is known to be corrupt, because a repair on a full disk needs the space.
    // If the server stops before that repair is done, it must get its state from a leader or a backup.
    fn reclaim(&mut self) -> Result<(), StorageError> {
        self.run(|disk, open| {
            open.snapshots.drop_older(disk)?;
            open.compact(disk)?;
            open.log.spares.remove_spare(disk)
        })
    }

    fn probe(&mut self) -> Result<bool, StorageError> {
        match self.run(|disk, open| open.log.rewrite_mark(disk)) {
            Err(StorageError::Full(_)) => Ok(false),
            result => result,
        }
    }

    fn find_damage(&mut self) -> Option<String> {
        let open = self.open.as_mut()?;
        if let Some(corruption) = open.log.mark.corruption.take().or_else(|| open.log.lost_segment()) {
            return Some(corruption);
        }
        // A failed listing isn't corruption. It can happen if the process is out of file descriptors, or if
        // another thread deletes a file at the same time.
        let files: BTreeMap<String, u64> = self.disk.list().ok()?.into_iter().collect();
        open.expected_files().into_iter().find_map(|(name, least)| match files.get(&name) {
            None => Some(format!("{name}: is missing")),
            Some(length) => (*length < least).then(|| format!("{name} at {length}: the file is too short")),
        })
    }

    // Implements D11 of protocol/disks.md.
    fn begin_repair(&mut self) -> Result<(), StorageError> {
        self.run(|disk, open| {
            open.repair_small_files(disk)?;
            open.log.distrust();
            open.end_segment(disk)
        })
    }

    fn finish_repair(&mut self) -> Result<bool, StorageError> {
        self.reclaim()?;
        // Try again to repair the manifest and the sync mark. `begin_repair` may not have had enough space,
        // and `reclaim` may just have freed some.
        self.run(|disk, open| Ok(open.repair_small_files(disk)? && !open.log.has_distrusted()))
    }

    fn set_aside(&mut self) -> Result<(), StorageError> {
        self.run(|disk, _| set_aside::begin(disk))?;
        self.open = None;
        Ok(())
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.run(|disk, open| {
            let disk = disk.fork().map_err(failed("open", "the data directory"))?;
            Ok(Box::new(FileSnapshotWriter::new(disk, open.snapshots.list.clone()))
                as Box<dyn SnapshotWriter>)
        })
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        self.run(|disk, open| {
            let disk = disk.fork().map_err(failed("open", "the data directory"))?;
            let catalog = open.log.catalog().clone();
            let list = open.snapshots.list.clone();
            let scrub = Scrub::new(open.manifests.settled.clone(), open.log.segments.clone(), list.clone());
            Ok(Box::new(FileReader { disk, catalog, list, scrub: Some(scrub) }) as Box<dyn StorageReader>)
        })
    }
}
