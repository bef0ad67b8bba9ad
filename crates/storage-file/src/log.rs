//! The writer of the log: appends batches, starts new segments, deletes old ones.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use atomix_protocol::{EntryId, GroupId, Identity, Index, WriteBatch};
use atomix_storage::{Space, StorageError};
use parking_lot::Mutex;

use crate::batch::{BatchPosition, EncodedBatch, batch_bytes, entry_bytes};
use crate::catalog::Catalog;
use crate::disk::{failed, is_lost};
use crate::format::{HEADER, Mark, SegmentHeader, first_seed};
use crate::mark::MarkFile;
use crate::recovery::{Segment, Survey, Tail};
use crate::spares::Spares;
use crate::{Disk, FileOptions, names};

/// Zeros that overwrite the remains of a torn batch.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// A segment of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) number: u64,
    /// Length of the file.
    pub(crate) length: u64,
    /// End of the last durable batch.
    pub(crate) end: u64,
}

/// The segments of the log, ascending. A segment leaves the list before its file goes.
pub(crate) type Segments = Arc<Mutex<VecDeque<Extent>>>;

/// The writer of the log.
pub(crate) struct Log {
    pub(crate) spares: Spares,
    catalog: Arc<Mutex<Catalog>>,
    /// `None` if the next batch starts the log, or restarts it after corruption.
    tail: Option<Tail>,
    next_segment: u64,
    /// Number of the next batch, if that batch starts the log.
    first_batch: u64,
    pub(crate) segments: Segments,
    /// Segments with a lower number may be corrupted, so their files are not reused.
    trusted_from: u64,
    /// Corrupt segments. They are kept until a leader has sent their entries again.
    abandoned: Vec<(u64, u64)>,
    /// Whether nothing was written since recovery found a corrupt end. Then the next start would find the
    /// corruption again.
    ends_corrupt: bool,
    /// The newest segment whose file was lost under a write, and how. A copy may have taken its name.
    lost: Option<(u64, String)>,
    /// Whether the next batch begins a short segment, although it fits into the current one.
    pub(crate) ends_early: bool,
    /// A truncation that found no space. It is written with the next entries.
    deferred: Option<EntryId>,
    pub(crate) mark: MarkFile,
    scratch: Vec<u8>,
}

impl Log {
    /// Continues the log after recovery, and removes the remains of a torn batch.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn resume(
        disk: &mut dyn Disk,
        options: &FileOptions,
        survey: &Survey,
    ) -> Result<Log, StorageError> {
        let spares = Spares::resume(disk, options, &survey.listing)?;
        let corrupt = survey.is_log_corrupt();
        let restarts = survey.restarts();
        let catalog =
            if restarts { Catalog::after(survey.usable_snapshot()) } else { survey.scanned.catalog.clone() };
        let mut tail = if restarts { None } else { survey.scanned.tail };
        if corrupt && let Some(tail) = &mut tail {
            // A corrupt segment gets no more batches, and no number that a batch behind the corruption may have
            // had is used again.
            tail.length = tail.offset;
            tail.next_batch = survey.ending.batches + 1;
        }
        let segments = if restarts { VecDeque::new() } else { extents(survey) };
        let dead = |number: &u64| !corrupt && survey.ending.headerless.contains(number);
        let others = survey.segments.iter().map(|segment| (segment.number, segment.length));
        let others = others.filter(|(number, _)| !segments.iter().any(|held| held.number == *number));
        let (dead, abandoned): (Vec<_>, Vec<_>) = others.partition(|(number, _)| dead(number));
        let numbers = abandoned.iter().map(|(number, _)| *number);
        let last = numbers.chain(segments.iter().map(|segment| segment.number)).max().unwrap_or(0);
        let mut log = Log {
            spares,
            catalog: Arc::new(Mutex::new(catalog)),
            tail,
            next_segment: last.max(survey.manifest().segment) + 1,
            first_batch: survey.ending.batches + 1,
            segments: Arc::new(Mutex::new(segments)),
            trusted_from: 0,
            abandoned,
            ends_corrupt: corrupt,
            lost: None,
            ends_early: false,
            deferred: None,
            mark: MarkFile::resume(survey.listing.mark),
            scratch: Vec::new(),
        };
        for (number, length) in dead {
            // The next segment may get the number of this one. If it also got the same file, the remains of
            // one torn batch could complete another one.
            if survey.ending.remains_in.contains(&number) {
                log.spares.discard(disk, number)?;
            } else {
                log.spares.retire(disk, number, length)?;
            }
        }
        if !corrupt {
            log.repair(disk, survey)?;
        }
        if log.tail.is_none() {
            log.spares.prepare(disk, log.next_segment, 0);
        }
        Ok(log)
    }

    /// Makes the files match the result of recovery. A crash may interrupt this at any point, because the
    /// next recovery decides the same again.
    fn repair(&mut self, disk: &mut dyn Disk, survey: &Survey) -> Result<(), StorageError> {
        let Some(tail) = self.tail else { return Ok(()) };
        let name = names::segment(tail.segment);
        let last = survey.scanned.last.clone();
        let marked = survey.mark.is_some_and(|mark| mark.batch + 1 == tail.next_batch);
        // The mark covers whole batches only. It does not cover a header without a batch.
        let unsure = !marked || last.end == HEADER as u64;
        if unsure {
            // After a failed sync, these bytes may exist only in the system's cache, which then treats them
            // as written. Another sync would not write them. Writing the same bytes again can't tear
            // anything.
            let mut bytes = vec![0; usize::try_from(last.end - last.start).unwrap_or(usize::MAX)];
            disk.read_at(&name, last.start, &mut bytes).map_err(failed("read", &name))?;
            disk.write_at(&name, last.start, &[&bytes]).map_err(failed("write", &name))?;
        }
        // The next batch gets the number of the torn one and overwrites it, but may be shorter. Older records
        // behind it would be invalid, because their `chain` does not match. Zeros make sure that no old
        // record remains at all.
        let mut at = tail.offset;
        // A torn record may claim more bytes than its file has. Writing beyond the end of the file would need
        // space.
        let remains = survey.ending.remains.min(tail.length);
        while at < remains {
            let piece = usize::try_from(remains - at).unwrap_or(usize::MAX).min(ZEROS.len());
            disk.write_at(&name, at, &[&ZEROS[..piece]]).map_err(failed("write", &name))?;
            at += piece as u64;
        }
        if unsure || remains > tail.offset {
            disk.sync(&name).map_err(failed("sync", &name))?;
            match self.mark.ensure(disk, &mut self.spares) {
                // The next write also needs the mark, and waits for space.
                Err(StorageError::Full(_)) => return Ok(()),
                result => result?,
            }
            self.mark(disk)?;
        }
        Ok(())
    }

    /// Applies a truncation in memory that found no space on the disk.
    pub(crate) fn defer(&mut self, id: EntryId) {
        self.catalog.lock().truncate_after(id);
        self.deferred = Some(id);
    }

    /// Returns the batch. If it has entries, it includes a truncation that was not written yet.
    pub(crate) fn with_deferred<'a>(&self, batch: &'a WriteBatch) -> Cow<'a, WriteBatch> {
        match self.deferred {
            Some(id) if batch.truncate_after.is_none() && !batch.entries.is_empty() => {
                Cow::Owned(WriteBatch { truncate_after: Some(id), ..batch.clone() })
            }
            _ => Cow::Borrowed(batch),
        }
    }

    pub(crate) fn catalog(&self) -> &Arc<Mutex<Catalog>> {
        &self.catalog
    }

    /// Returns the newest segment and the last log entry before it; zeros if there is none.
    pub(crate) fn newest_segment(&self) -> (u64, Index) {
        let Some(tail) = self.tail else { return (0, Index::ZERO) };
        (tail.segment, self.catalog.lock().last_until(tail.segment - 1).index)
    }

    /// Returns the number of the oldest segment; zero if there is none.
    pub(crate) fn oldest_segment(&self) -> u64 {
        self.segments.lock().front().map_or(0, |oldest| oldest.number)
    }

    /// Returns the number of the next segment.
    pub(crate) fn next_segment(&self) -> u64 {
        self.next_segment
    }

    /// See [`Spares::fill_reserve`].
    pub(crate) fn fill_reserve(&mut self, disk: &mut dyn Disk) -> Result<bool, StorageError> {
        self.spares.fill_reserve(disk, self.unused())
    }

    /// See [`Spares::space`].
    pub(crate) fn space(&self, disk: &mut dyn Disk) -> Option<Space> {
        self.spares.space(disk, self.unused())
    }

    /// Returns the bytes that still fit into the newest segment.
    fn unused(&self) -> u64 {
        self.tail.map_or(0, |tail| tail.length.saturating_sub(tail.offset))
    }

    /// Returns whether the log is not being repaired.
    fn is_sound(&self) -> bool {
        !self.ends_corrupt && self.abandoned.is_empty() && self.deferred.is_none()
    }

    /// Frees space for a small snapshot on a full volume, from the unused end of the newest segment. After a
    /// crash the file has either length, and both hold all its batches.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn free_space_for_snapshot(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        let Some(tail) = self.tail.filter(|tail| self.is_sound() && tail.segment >= self.trusted_from) else {
            return Ok(());
        };
        let log_bytes = self.segments.lock().iter().map(|segment| segment.length).sum();
        let Some(lacking) = self.spares.snapshot_shortfall(disk, self.unused(), log_bytes) else {
            return Ok(());
        };
        let length = tail.length - lacking;
        self.tail = Some(Tail { length, ..tail });
        if let Some(newest) = self.segments.lock().back_mut().filter(|newest| newest.number == tail.segment) {
            newest.length = length;
        }
        let name = names::segment(tail.segment);
        match disk.shorten(&name, length).and_then(|()| disk.sync(&name)) {
            // The next write finds a lost file too, and begins its repair.
            Err(error) if is_lost(disk, &name, length, &error) => Ok(()),
            // A file system that copies on write may need space even for this.
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Ok(()),
            result => result.map_err(failed("shorten", &name)),
        }
    }

    /// Returns whether the newest segment should end early. A log that is being repaired stays as it is.
    pub(crate) fn may_end_early(&self, disk: &mut dyn Disk) -> bool {
        let is_worth =
            |tail: Tail| tail.segment < self.trusted_from || self.spares.may_end_early(disk, tail.length);
        self.is_sound() && self.tail.is_some_and(is_worth)
    }

    /// Whether the next start would find the same corruption again.
    pub(crate) fn ends_corrupt(&self) -> bool {
        self.ends_corrupt
    }

    /// Removes corrupt segments after a leader has sent their entries again.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn remove_abandoned(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        if self.abandoned.is_empty() {
            return Ok(());
        }
        for (segment, length) in std::mem::take(&mut self.abandoned) {
            self.spares.retire(disk, segment, length)?;
        }
        disk.sync_dir().map_err(failed("sync", "the data directory"))
    }

    /// Appends a batch with one write and one sync. The caller must call [`Log::mark`] next.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there is no space for a new segment; then nothing was written. After other
    /// errors the batch may or may not be written.
    ///
    /// # Panics
    /// If the batch does not continue the log. Then consensus and storage disagree about what is durable.
    pub(crate) fn write(
        &mut self,
        disk: &mut dyn Disk,
        identity: Option<Identity>,
        batch: &WriteBatch,
    ) -> Result<(), StorageError> {
        let last = self.check(batch);
        let bytes = batch_bytes(batch);
        self.mark.ensure(disk, &mut self.spares)?;
        let (tail, front) = match self.tail {
            Some(tail) if tail.offset + bytes <= tail.length && !self.ends_early => (tail, None),
            _ => self.roll(disk, identity, bytes)?,
        };
        let place = BatchPosition { segment: tail.segment, seed: tail.seed, batch: tail.next_batch };
        let front_bytes = front.as_ref().map_or(&[][..], |header| &header[..]);
        let scratch = std::mem::take(&mut self.scratch);
        let encoded = EncodedBatch::new(place, tail.chain, front_bytes, batch, last, scratch);
        let name = names::segment(tail.segment);
        let at = tail.offset - front_bytes.len() as u64;
        let written = disk.write_at(&name, at, &encoded.parts());
        match written.map(|()| disk.sync(&name)) {
            Ok(Ok(())) => {}
            Err(error) | Ok(Err(error)) if front.is_none() && is_lost(disk, &name, tail.length, &error) => {
                // A repair replaces the entries of this segment, and the batch begins the next one.
                self.lost = Some((tail.segment, format!("{name}: {error}")));
                self.tail = Some(Tail { length: tail.offset, ..tail });
                return self.write(disk, identity, batch);
            }
            Err(error) => return Err(failed("write", &name)(error)),
            Ok(Err(error)) => return Err(failed("sync", &name)(error)),
        }
        self.extend(tail, tail.offset + encoded.length());
        let first_entry = tail.offset + encoded.entries_at;
        self.tail = Some(Tail {
            offset: tail.offset + encoded.length(),
            chain: encoded.chain(),
            next_batch: tail.next_batch + 1,
            ..tail
        });
        self.scratch = encoded.into_scratch();
        self.ends_corrupt = false;
        if batch.truncate_after.is_some() {
            self.deferred = None;
        }
        self.accept(batch, place, first_entry);
        Ok(())
    }

    /// Records that the segment of `tail` is durable up to `end`.
    fn extend(&self, tail: Tail, end: u64) {
        let mut segments = self.segments.lock();
        match segments.back_mut().filter(|newest| newest.number == tail.segment) {
            Some(newest) => newest.end = end,
            None => segments.push_back(Extent { number: tail.segment, length: tail.length, end }),
        }
    }

    /// Checks that the batch continues the log. Returns the last entry of the log after the batch.
    fn check(&self, batch: &WriteBatch) -> EntryId {
        assert_eq!(batch.group, GroupId::DEFAULT, "a storage holds a single group");
        let mut last = batch.truncate_after.unwrap_or_else(|| self.catalog.lock().last());
        for entry in &batch.entries {
            let continues = entry.id.index == last.index.next() && entry.id.term >= last.term;
            assert!(continues, "a batch must continue the log, but {:?} follows {last:?}", entry.id);
            last = entry.id;
        }
        last
    }

    /// Starts a new segment. Returns its first position and its header. The caller writes the header together
    /// with the first batch.
    fn roll(
        &mut self,
        disk: &mut dyn Disk,
        identity: Option<Identity>,
        bytes: u64,
    ) -> Result<(Tail, Option<[u8; HEADER]>), StorageError> {
        let segment = self.next_segment;
        let header = SegmentHeader {
            segment,
            follows: self.tail.map_or(0, |tail| tail.segment),
            at: self.tail.map_or(0, |tail| tail.offset),
            first_batch: self.tail.map_or(self.first_batch, |tail| tail.next_batch),
            base: self.catalog.lock().last(),
            seed: self.tail.map_or_else(|| first_seed(identity, segment), |tail| tail.chain),
        };
        let length = if self.ends_early {
            self.spares.begin_short(disk, segment)?
        } else {
            self.spares.begin(disk, segment, HEADER as u64 + bytes)?
        };
        // Sync the name before the first write, because the file may be a reused one. If only its new name
        // were lost in a crash, the file would be the spare segment again, but contain this batch. The batch
        // would return when the segment number is used again.
        disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        self.next_segment = segment + 1;
        Ok((Tail::begin(&header, length), Some(header.encode())))
    }

    /// Makes a durable batch visible to readers.
    fn accept(&mut self, batch: &WriteBatch, place: BatchPosition, first_entry: u64) {
        let mut catalog = self.catalog.lock();
        if let Some(id) = batch.truncate_after {
            catalog.truncate_after(id);
        }
        let mut at = first_entry;
        for entry in &batch.entries {
            catalog.append(place.segment, place.seed, at, entry.id);
            at += entry_bytes(entry);
        }
    }

    /// Records the position up to which the log was synced. Also prepares the next segment in time.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn mark(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        let (Some(tail), Some(mark)) = (self.tail, self.synced()) else { return Ok(()) };
        self.mark.write(disk, mark)?;
        // Prepare the next segment only when this one is half full. A server that runs briefly would
        // otherwise write a segment of zeros for nothing.
        if tail.offset > tail.length / 2 {
            self.spares.prepare(disk, self.next_segment, self.unused());
        }
        Ok(())
    }

    /// Returns the position up to which the log is synced.
    fn synced(&self) -> Option<Mark> {
        let tail = self.tail?;
        let last = self.catalog.lock().last();
        Some(Mark { segment: tail.segment, offset: tail.offset, batch: tail.next_batch - 1, last })
    }

    /// See [`MarkFile::rewrite`] (D8).
    pub(crate) fn rewrite_mark(&mut self, disk: &mut dyn Disk) -> Result<bool, StorageError> {
        self.mark.rewrite(disk, self.synced())
    }

    /// See [`MarkFile::repair`].
    pub(crate) fn repair_mark(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        self.mark.repair(disk, self.synced())
    }

    /// Keeps the current segments from being reused, and lets the newest one end early.
    pub(crate) fn distrust(&mut self) {
        self.trusted_from = self.next_segment;
    }

    /// Describes a segment of the log whose file was lost under a write.
    pub(crate) fn lost_segment(&self) -> Option<String> {
        let (number, corruption) = self.lost.as_ref()?;
        self.segments.lock().iter().any(|segment| segment.number == *number).then(|| corruption.clone())
    }

    /// Whether a segment from before [`Log::distrust`] is still in the log.
    pub(crate) fn has_distrusted(&self) -> bool {
        self.segments.lock().front().is_some_and(|oldest| oldest.number < self.trusted_from)
    }

    /// Removes the oldest segments, as long as all their entries are at or before `through`. Does nothing
    /// while corrupt segments are kept, because the numbers of the segments between show which segment
    /// follows which.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn compact(&mut self, disk: &mut dyn Disk, through: Index) -> Result<(), StorageError> {
        while self.abandoned.is_empty()
            && let Some(oldest) = self.take_oldest(through)
        {
            if oldest.number < self.trusted_from {
                self.spares.discard(disk, oldest.number)?;
            } else {
                self.spares.retire(disk, oldest.number, oldest.length)?;
            }
            // Sync after each removal. After several unsynced removals, a crash could undo any of them and
            // leave a gap in the sequence of segments.
            disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        }
        Ok(())
    }

    /// Takes the oldest segment out of the log, if all its entries are at or before `through`. The newest
    /// segment always stays.
    fn take_oldest(&self, through: Index) -> Option<Extent> {
        let mut segments = self.segments.lock();
        let mut catalog = self.catalog.lock();
        let is_newest = segments.len() == 1;
        let oldest = segments
            .pop_front_if(|oldest| !is_newest && catalog.last_until(oldest.number).index <= through)?;
        catalog.drop_until(oldest.number);
        Some(oldest)
    }
}

/// Returns the segments whose batches recovery has accepted.
fn extents(survey: &Survey) -> VecDeque<Extent> {
    let reached = &survey.log_segments[..survey.scanned.reached];
    // The header of each segment names the end of the one before.
    let ends = reached.iter().skip(1).filter_map(Segment::header).map(|header| header.at);
    let ends = ends.chain(survey.scanned.tail.map(|tail| tail.offset));
    let extent =
        |(segment, end): (&Segment, u64)| Extent { number: segment.number, length: segment.length, end };
    reached.iter().zip(ends).map(extent).collect()
}
