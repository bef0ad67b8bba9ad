//! Finds out how far valid batches reach.

use std::ops::Range;

use atomix_protocol::{Entry, EntryId, EntryKind, Identity, Index};
use atomix_storage::StorageError;
use bytes::Bytes;

use super::log_segments::Segment;
use crate::catalog::Catalog;
use crate::format::{HEADER, Kind, RecordHeader, SegmentHeader, first_seed};
use crate::window::{Read, Window};

/// Position of the next batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tail {
    pub(crate) segment: u64,
    /// Key of the CRCs in the segment.
    pub(crate) seed: u32,
    /// End of the usable part of the segment.
    pub(crate) length: u64,
    pub(crate) offset: u64,
    /// CRC of the last record's header, or the seed.
    pub(crate) chain: u32,
    pub(crate) next_batch: u64,
}

impl Tail {
    /// Returns the position after the header of an empty segment.
    pub(crate) fn begin(header: &SegmentHeader, length: u64) -> Tail {
        Tail {
            segment: header.segment,
            seed: header.seed,
            length,
            offset: HEADER as u64,
            chain: header.seed,
            next_batch: header.first_batch,
        }
    }
}

/// All valid batches from the start of the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scan {
    pub(crate) catalog: Catalog,
    /// Position behind the last batch; `None` without a segment.
    pub(crate) tail: Option<Tail>,
    /// Number of segments that contain these batches.
    pub(crate) reached: usize,
    /// Last entry that was returned.
    returned: Index,
    /// Entries that are not returned yet, because a later truncation may remove them.
    pub(crate) kept: Vec<Entry>,
    /// Bytes of the last batch in the last segment. If there is none, the bytes of that segment's header.
    pub(crate) last: Range<u64>,
}

/// Which entries the caller needs.
pub(crate) struct EntrySink<'a> {
    /// Snapshot after which the entries are needed.
    pub(crate) start: EntryId,
    /// Newest segment that starts at or before the snapshot. It replaced the entries after the snapshot in
    /// older segments.
    pub(crate) first: u64,
    /// No truncation removes entries up to this index.
    pub(crate) stable_until: Index,
    pub(crate) entry: &'a mut dyn FnMut(Entry),
}

/// Reads the segments in order, as long as each batch continues the previous one. Returns entries after the
/// snapshot, or keeps them if a truncation may remove them.
///
/// # Errors
/// If the files can't be read, or this version does not know the kind of an entry.
pub(crate) fn scan(
    log_segments: &[Segment],
    wanted: &mut EntrySink<'_>,
    read: &mut Read<'_>,
) -> Result<Scan, StorageError> {
    let mut scanned = Scan::default();
    let mut records = Vec::new();
    for (place, segment) in log_segments.iter().enumerate() {
        let Some(header) = segment.header() else { break };
        if !scanned.enter(header, segment.length) {
            break;
        }
        // Bytes behind that offset left the log when the next segment started.
        let next = log_segments.get(place + 1).and_then(Segment::header);
        let until = next.filter(|next| next.follows == segment.number).map_or(u64::MAX, |next| next.at);
        let mut window = Window::new(read, segment.number, segment.length);
        while scanned.tail.is_some_and(|tail| tail.offset < until)
            && scanned.batch(wanted, &mut window, &mut records)?
        {}
    }
    Ok(scanned)
}

impl Scan {
    /// Continues in the next segment, if its header fits the last batch. The header was written after the
    /// sync of that batch.
    fn enter(&mut self, header: &SegmentHeader, length: u64) -> bool {
        match &self.tail {
            None => self.catalog = Catalog::after(header.base),
            Some(tail) => {
                let joins =
                    (header.follows, header.at, header.seed) == (tail.segment, tail.offset, tail.chain);
                if !joins || header.first_batch < tail.next_batch || self.catalog.last() != header.base {
                    return false;
                }
            }
        }
        self.reached += 1;
        self.last = 0..HEADER as u64;
        self.tail = Some(Tail::begin(header, length));
        true
    }

    /// Reads one batch. Returns false if there is no valid batch that continues the log. `records` is a
    /// buffer to reuse.
    fn batch(
        &mut self,
        wanted: &mut EntrySink<'_>,
        window: &mut Window<'_, '_>,
        records: &mut Vec<(u64, RecordHeader, Bytes)>,
    ) -> Result<bool, StorageError> {
        let Some(mut tail) = self.tail else { return Ok(false) };
        // The header of a segment is written together with its first batch.
        let begin = if tail.offset == HEADER as u64 { 0 } else { tail.offset };
        records.clear();
        let mut last = self.catalog.last();
        loop {
            let at = tail.offset;
            let Some(record) = window.record(at, tail.seed)? else { return Ok(false) };
            let header = record.header;
            if (header.batch, header.chain) != (tail.next_batch, tail.chain) {
                return Ok(false);
            }
            tail.offset = record.end;
            tail.chain = record.chain;
            match header.kind {
                Kind::Trailer => {
                    let count = window.payload(at, header.length)?;
                    if *count != (records.len() as u64).to_le_bytes() || header.id != last {
                        return Ok(false);
                    }
                    break;
                }
                Kind::Entry if header.id.index != last.index.next() || header.id.term < last.term => {
                    return Ok(false);
                }
                Kind::Entry if EntryKind::from_number(header.entry_kind).is_none() => {
                    let text =
                        format!("log entry {} has a type that this version doesn't support", header.id);
                    return Err(StorageError::OtherVersion(text));
                }
                // The truncation would remove entries that the manifest guarantees, so it is invalid.
                Kind::TruncateAfter if header.id.index < self.returned => return Ok(false),
                Kind::Entry | Kind::TruncateAfter => last = header.id,
            }
            let kept = header.kind == Kind::Entry && header.id.index > wanted.start.index;
            let payload = if kept { window.payload(at, header.length)? } else { Bytes::new() };
            records.push((at, header, payload));
        }
        // A batch counts as a whole, so its records take effect only after its trailer.
        for (at, header, payload) in records.drain(..) {
            if header.kind == Kind::TruncateAfter {
                self.truncate(header.id);
                continue;
            }
            if header.id.index > wanted.start.index
                && let Some(kind) = EntryKind::from_number(header.entry_kind)
                && (header.id.index != wanted.start.index.next() || self.holds(wanted.start))
            {
                let entry = Entry { id: header.id, time: header.time, kind, payload };
                self.take(entry, wanted);
            }
            self.catalog.append(header.segment, tail.seed, at, header.id);
        }
        self.last = begin..tail.offset;
        tail.next_batch += 1;
        self.tail = Some(tail);
        Ok(true)
    }

    /// Returns the key of the CRCs in a segment behind the last valid batch. For a segment without a valid
    /// header, this is the key that it must have had.
    pub(crate) fn seed(&self, segment: &Segment, identity: Option<Identity>) -> u32 {
        match (segment.header(), self.tail) {
            (Some(header), _) => header.seed,
            (None, Some(tail)) => tail.chain,
            (None, None) => first_seed(identity, segment.number),
        }
    }

    fn holds(&self, id: EntryId) -> bool {
        self.catalog.id_at(id.index) == Some(id)
    }

    /// Returns an entry, or keeps it for later. Skips an entry with a gap before it, because then the log
    /// does not fit the snapshot.
    fn take(&mut self, entry: Entry, wanted: &mut EntrySink<'_>) {
        if self.tail.is_some_and(|tail| tail.segment < wanted.first) {
            return;
        }
        let before = self.kept.last().map_or(self.returned, |last| last.id.index).max(wanted.start.index);
        if entry.id.index != before.next() {
            return;
        }
        if entry.id.index <= wanted.stable_until && self.kept.is_empty() {
            self.returned = entry.id.index;
            (wanted.entry)(entry);
        } else {
            self.kept.push(entry);
        }
    }

    fn truncate(&mut self, id: EntryId) {
        if !self.holds(id) {
            self.kept.clear();
        }
        let kept = self.kept.partition_point(|entry| entry.id.index <= id.index);
        self.kept.truncate(kept);
        self.catalog.truncate_after(id);
    }
}
