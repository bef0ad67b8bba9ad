//! The log writer, which appends batches, starts new segments and deletes old ones.
//!
//! The *tail* is the position at which the next batch will be written. Two kinds of segments are suspect:
//!
//! - An *abandoned* segment is one that recovery left out of the log, normally because of corruption. Its
//!   file is kept until a leader has resent the lost entries.
//! - A *distrusted* segment is one that existed when a running server found corruption (D11). It remains in
//!   the log until a snapshot replaces it, and its file is then deleted instead of being reused.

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

/// A buffer of zeros for erasing the remains of a torn batch.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// A segment of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) number: u64,
    /// Length of the file.
    pub(crate) length: u64,
    /// The offset at which the last durable batch ends.
    pub(crate) end: u64,
}

/// The log's segments in ascending order. The scrub, which checks the files for corruption in the background,
/// shares this list. A segment is removed from the list before its file is deleted or renamed.
pub(crate) type Segments = Arc<Mutex<VecDeque<Extent>>>;

/// Appends batches to the log and manages its segments.
pub(crate) struct Log {
    pub(crate) spares: Spares,
    catalog: Arc<Mutex<Catalog>>,
    /// Where the next batch goes. `None` if that batch will start a new log, or restart the log after
    /// corruption.
    tail: Option<Tail>,
    next_segment: u64,
    /// The number to use for the next batch if there is no `tail`.
    first_batch: u64,
    pub(crate) segments: Segments,
    /// Segments with a lower number may be corrupt, so their files aren't reused.
    trusted_from: u64,
    /// The numbers and lengths of the segments that recovery left out of the log. Their files are kept until
    /// a leader has resent the lost entries.
    abandoned: Vec<(u64, u64)>,
    /// Whether the log still ends in the corruption that recovery found, because no batch has been written
    /// since then. While this is set, a restart would find the same corruption again.
    ends_corrupt: bool,
    /// The number of the newest segment whose file a write found to be lost, and a description of the error.
    /// We remember this because the file may have been replaced with a copy, in which case a directory
    /// listing wouldn't reveal the loss.
    lost: Option<(u64, String)>,
    /// Whether the next batch must start a new, short segment, even if it would fit in the current segment.
    pub(crate) ends_early: bool,
    /// A truncation that couldn't be written because the disk was full. It is written with the next entries.
    deferred: Option<EntryId>,
    pub(crate) mark: MarkFile,
    scratch: Vec<u8>,
    name: names::SegmentName,
}

impl Log {
    /// Opens the log for writing after recovery, and erases the remains of any torn batch.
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
            // Treat the corrupt segment as full, so that nothing more is written to it. Also skip every batch
            // number that may have been used after the point of corruption.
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
            name: names::SegmentName::default(),
        };
        for (number, length) in dead {
            // The next segment may reuse this segment's number. If it also reused the file, the remains of
            // two torn batches could combine into one that looks complete.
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

    /// Makes the last batch durable, and erases the remains of any torn batch after it.
    ///
    /// A crash may safely interrupt this at any point, because the next recovery will reach the same result.
    fn repair(&mut self, disk: &mut dyn Disk, survey: &Survey) -> Result<(), StorageError> {
        let Some(tail) = self.tail else { return Ok(()) };
        let name = names::segment(tail.segment);
        let last = survey.scanned.last.clone();
        let marked = survey.mark.is_some_and(|mark| mark.batch + 1 == tail.next_batch);
        // We know that the last batch is durable only if the sync mark records it as synced. If the segment
        // has a header but no batch yet, the mark says nothing about that header.
        let unsure = !marked || last.end == HEADER as u64;
        if unsure {
            // If an earlier sync failed, these bytes may exist only in the page cache, which considers them
            // clean. Another sync wouldn't write them, so write them again. Rewriting the same bytes can't
            // tear anything.
            let mut bytes = vec![0; usize::try_from(last.end - last.start).unwrap_or(usize::MAX)];
            disk.read_at(&name, last.start, &mut bytes).map_err(failed("read", &name))?;
            disk.write_at(&name, last.start, &[&bytes]).map_err(failed("write", &name))?;
        }
        // The next batch reuses the torn batch's number and position, but may be shorter. Any leftover
        // records would be invalid because their `chain` wouldn't match, but we zero them so that none remain
        // at all.
        let mut at = tail.offset;
        // A torn record's length may extend past the end of the file. Stop at the end, because writing beyond
        // it would need more disk space.
        let remains = survey.ending.remains.min(tail.length);
        while at < remains {
            let piece = usize::try_from(remains - at).unwrap_or(usize::MAX).min(ZEROS.len());
            disk.write_at(&name, at, &[&ZEROS[..piece]]).map_err(failed("write", &name))?;
            at += piece as u64;
        }
        if unsure || remains > tail.offset {
            disk.sync(&name).map_err(failed("sync", &name))?;
            match self.mark.ensure(disk, &mut self.spares) {
                // There is no space to create the sync mark's file. That's fine for now, because the next
                // write will try again.
                Err(StorageError::Full(_)) => return Ok(()),
                result => result?,
            }
            self.mark(disk)?;
        }
        Ok(())
    }

    /// Applies a truncation in memory only, because there was no space to write it. The truncation is written
    /// with the next entries.
    pub(crate) fn defer(&mut self, id: EntryId) {
        self.catalog.lock().truncate_after(id);
        self.deferred = Some(id);
    }

    /// Adds the deferred truncation, if any, to a batch that has entries and no truncation of its own.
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

    /// Returns the newest segment's number and the index of the last entry before that segment. Both are zero
    /// if there is no segment.
    pub(crate) fn newest_segment(&self) -> (u64, Index) {
        let Some(tail) = self.tail else { return (0, Index::ZERO) };
        (tail.segment, self.catalog.lock().last_until(tail.segment - 1).index)
    }

    /// Returns the oldest segment's number, or zero if there is no segment.
    pub(crate) fn oldest_segment(&self) -> u64 {
        self.segments.lock().front().map_or(0, |oldest| oldest.number)
    }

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

    /// Returns the number of unused bytes at the end of the newest segment.
    fn unused(&self) -> u64 {
        self.tail.map_or(0, |tail| tail.length.saturating_sub(tail.offset))
    }

    /// Returns `true` if the log has no unfinished repair work. That means that it doesn't end in corruption,
    /// has no abandoned segments, and has no truncation that is waiting to be written.
    fn is_sound(&self) -> bool {
        !self.ends_corrupt && self.abandoned.is_empty() && self.deferred.is_none()
    }

    /// Makes space for a snapshot on a full volume by trimming some of the unused space from the end of the
    /// newest segment.
    ///
    /// After a crash, the file may have the old or the new length. It contains all of its batches either way.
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
            // The next write will also notice the lost file, which then leads to a repair.
            Err(error) if is_lost(disk, &name, length, &error) => Ok(()),
            // A copy-on-write file system may need free space even to shrink a file.
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Ok(()),
            result => result.map_err(failed("shorten", &name)),
        }
    }

    /// Returns whether to switch to a new segment before the current one is full, so that the current one can
    /// be deleted after the next snapshot. Always returns `false` while the log has unfinished repair work.
    pub(crate) fn may_end_early(&self, disk: &mut dyn Disk) -> bool {
        let is_worth =
            |tail: Tail| tail.segment < self.trusted_from || self.spares.may_end_early(disk, tail.length);
        self.is_sound() && self.tail.is_some_and(is_worth)
    }

    /// Returns whether a restart would find the same corruption that recovery found.
    pub(crate) fn ends_corrupt(&self) -> bool {
        self.ends_corrupt
    }

    /// Removes the abandoned segments. Call this only once the log no longer needs repair by a leader.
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
    /// Returns [`StorageError::Full`] if there is no space for a new segment or the mark file, in which case
    /// the batch wasn't written. After any other error, the batch may or may not have been written.
    ///
    /// # Panics
    /// Panics if the batch doesn't continue the log, which means that Raft and the storage disagree about
    /// what is durable.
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
        let name = self.name.of(tail.segment);
        let at = tail.offset - front_bytes.len() as u64;
        let written = disk.write_at(&name, at, &encoded.parts());
        match written.map(|()| disk.sync(&name)) {
            Ok(Ok(())) => {}
            Err(error) | Ok(Err(error)) if front.is_none() && is_lost(disk, &name, tail.length, &error) => {
                // The segment's file is lost. Write the batch to a new segment instead. A repair will replace
                // the lost entries with a snapshot (D11).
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

    /// Records that the segment that `tail` points into is durable up to the offset `end`.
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
            assert!(
                continues,
                "a batch must start where the log ends and have no gaps, but {:?} follows {last:?}",
                entry.id
            );
            last = entry.id;
        }
        last
    }

    /// Creates the file for a new segment, and returns the segment's tail and header. The caller writes the
    /// header together with the first batch.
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
        // Sync the directory before the first write, because the file may be a spare segment that was just
        // renamed. If a crash undid the rename, the spare would still contain this batch. The batch would
        // then reappear when the spare was next reused for a segment with this number.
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

    /// Records in the sync mark how far the log is synced. Also starts preparing the next segment when that
    /// is due.
    pub(crate) fn mark(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        let (Some(tail), Some(mark)) = (self.tail, self.synced()) else { return Ok(()) };
        self.mark.write(disk, mark)?;
        // Wait until this segment is half full before preparing the next one. Otherwise, a short-lived server
        // would fill a segment with zeros and never use it.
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

    /// Flags all existing segments as possibly corrupt. Their files won't be reused, and the log may switch
    /// to a new segment before the current one is full.
    pub(crate) fn distrust(&mut self) {
        self.trusted_from = self.next_segment;
    }

    /// Returns a description of the error if a write found a segment's file to be lost, and that segment is
    /// still part of the log.
    pub(crate) fn lost_segment(&self) -> Option<String> {
        let (number, corruption) = self.lost.as_ref()?;
        self.segments.lock().iter().any(|segment| segment.number == *number).then(|| corruption.clone())
    }

    /// Returns whether the log still contains a segment that [`Log::distrust`] flagged.
    pub(crate) fn has_distrusted(&self) -> bool {
        self.segments.lock().front().is_some_and(|oldest| oldest.number < self.trusted_from)
    }

    /// Removes segments from the start of the log, as long as they contain no entry after `through`.
    ///
    /// Does nothing while there are abandoned segments. Recovery relies on the headers of later segments to
    /// skip those, and could otherwise mistake one for part of the log.
    pub(crate) fn compact(&mut self, disk: &mut dyn Disk, through: Index) -> Result<(), StorageError> {
        while self.abandoned.is_empty()
            && let Some(oldest) = self.take_oldest(through)
        {
            if oldest.number < self.trusted_from {
                self.spares.discard(disk, oldest.number)?;
            } else {
                self.spares.retire(disk, oldest.number, oldest.length)?;
            }
            // Sync after each removal. If several removals were unsynced, a crash could undo any subset of
            // them and leave a gap in the sequence of segments.
            disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        }
        Ok(())
    }

    /// Removes the oldest segment from the list and the catalog, if it contains no entry after `through`.
    /// Never removes the newest segment.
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

/// Returns the segments whose batches recovery accepted.
fn extents(survey: &Survey) -> VecDeque<Extent> {
    let reached = &survey.log_segments[..survey.scanned.reached];
    // Each segment's header records where the previous segment ends.
    let ends = reached.iter().skip(1).filter_map(Segment::header).map(|header| header.at);
    let ends = ends.chain(survey.scanned.tail.map(|tail| tail.offset));
    let extent =
        |(segment, end): (&Segment, u64)| Extent { number: segment.number, length: segment.length, end };
    reached.iter().zip(ends).map(extent).collect()
}
