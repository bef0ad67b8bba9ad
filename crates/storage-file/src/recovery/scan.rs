//! Reads the log's batches in order, up to the first invalid one. The scan builds the catalog, and delivers
//! the entries that follow the snapshot to the caller.

use std::ops::Range;

use atomix_protocol::{Entry, EntryId, EntryKind, Identity, Index};
use atomix_storage::StorageError;
use bytes::Bytes;

use super::log_segments::Segment;
use crate::catalog::Catalog;
use crate::format::{HEADER, Kind, RecordHeader, SegmentHeader, first_seed};
use crate::window::{Read, Window};

/// The position at which the next batch starts, and the values that its records must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tail {
    pub(crate) segment: u64,
    /// The initial value of the CRCs in the segment's record headers.
    pub(crate) seed: u32,
    /// The offset at which the usable part of the segment ends.
    pub(crate) length: u64,
    pub(crate) offset: u64,
    /// The CRC of the last record's header, or the seed if the segment has no records yet.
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

/// The result of scanning the log's valid batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scan {
    pub(crate) catalog: Catalog,
    /// The position after the last valid batch, or `None` if the log has no segments.
    pub(crate) tail: Option<Tail>,
    /// How many of the log's segments the scan reached.
    pub(crate) reached: usize,
    /// The index of the last entry that was delivered to the sink.
    returned: Index,
    /// Entries that were held back from the sink, because a later truncation could have removed them.
    pub(crate) kept: Vec<Entry>,
    /// The byte range of the last batch in the last segment, including the segment's header if that batch is
    /// the first. If the segment has no batch, the range covers only the header.
    pub(crate) last: Range<u64>,
}

/// Receives the recovered entries, and specifies which ones the caller needs.
pub(crate) struct EntrySink<'a> {
    /// The snapshot's last entry. Only the entries after it are delivered.
    pub(crate) start: EntryId,
    /// The number of the first segment that can deliver entries. This is the newest segment whose base (the
    /// entry just before the segment) is at or before `start`. If an older segment has entries after `start`,
    /// they were truncated before this segment was created.
    pub(crate) first: u64,
    /// Entries up to this index can be delivered immediately, because no truncation later in the log removes
    /// them.
    pub(crate) stable_until: Index,
    pub(crate) entry: &'a mut dyn FnMut(Entry),
}

/// Reads the segments in order, for as long as each batch is valid and continues the previous one.
///
/// Entries after the snapshot are delivered to `wanted`, except that those that a truncation could still
/// remove are collected in `Scan::kept`.
///
/// # Errors
/// Returns an error if a file can't be read, or if an entry has a type that this version doesn't know.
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
        // The next segment's header says where the log ends in this one. Any later bytes aren't part of the
        // log.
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
    /// Moves on to the next segment if its header continues from the last valid batch, and returns whether it
    /// did. The header was written only after the preceding batch was synced, so a mismatch means corruption.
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

    /// Reads the next batch, using `records` as a scratch buffer. Returns `false` if the batch is invalid or
    /// doesn't continue the log.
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
                // This truncation would remove entries that were already delivered. The manifest says that no
                // such truncation exists, so treat the batch as invalid.
                Kind::TruncateAfter if header.id.index < self.returned => return Ok(false),
                Kind::Entry | Kind::TruncateAfter => last = header.id,
            }
            let kept = header.kind == Kind::Entry && header.id.index > wanted.start.index;
            let payload = if kept { window.payload(at, header.length)? } else { Bytes::new() };
            records.push((at, header, payload));
        }
        // A batch is all or nothing, so apply its records only now that its trailer is verified.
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

    /// Returns the initial CRC value to use when searching a segment for records. If the segment has no valid
    /// header to provide it, assumes that the segment directly follows the last valid batch.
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

    /// Delivers an entry to the sink, or holds it back in `kept`. Skips an entry that would leave a gap,
    /// which happens if the log doesn't continue from the snapshot.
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
