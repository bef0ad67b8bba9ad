//! Finds every record in the segments, whether or not it is part of the log.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use atomix_protocol::{ClusterTime, EntryId, EntryKind, Index};
use atomix_storage::StorageError;
use bytes::Bytes;

use crate::catalog::Catalog;
use crate::disk::failed;
use crate::format::{ALIGNMENT, Decoded, HEADER, Kind, RecordHeader, record_bytes};
use crate::recovery::{Segment, Survey, Verdict};
use crate::window::Window;
use crate::{Disk, names};

/// A record in a log segment file. The record's header is valid, but its payload may be corrupt.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The name of the segment file that contains the record.
    pub file: Arc<str>,
    /// The offset in the file at which the record starts.
    pub offset: u64,
    /// The number of the batch that the record belongs to.
    pub batch: u64,
    /// The type of the record.
    pub kind: RecordKind,
    /// The ID of the log entry. For a truncation or a trailer, this is the ID of the log's last entry at that
    /// point.
    pub id: EntryId,
    /// The cluster time of the log entry.
    pub time: ClusterTime,
    /// The length of the payload in bytes.
    pub length: u32,
    /// The payload, or `None` if its checksum doesn't match.
    pub payload: Option<Bytes>,
    /// Whether the record is part of the log.
    pub standing: RecordState,
}

impl Record {
    /// Returns the offset at which this record ends and the next one starts.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.offset + record_bytes(self.length.into())
    }
}

/// The type of a [`Record`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordKind {
    /// A log entry of the given type.
    Entry(EntryKind),
    /// A log entry of a type that this version doesn't know. The value is the type's number.
    UnknownEntry(u8),
    /// A truncation, after which the log ends at the entry in [`Record::id`].
    TruncateAfter,
    /// A marker for the end of a batch.
    Trailer,
}

impl fmt::Display for RecordKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RecordKind::Entry(EntryKind::NoOp) => "no-op",
            RecordKind::Entry(EntryKind::Configuration) => "configuration",
            RecordKind::Entry(EntryKind::Session) => "session",
            RecordKind::UnknownEntry(number) => return write!(f, "kind-{number}"),
            RecordKind::TruncateAfter => "truncate-after",
            RecordKind::Trailer => "trailer",
        })
    }
}

/// Whether a [`Record`] is part of the log, and if not, why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordState {
    /// The record is part of the log.
    Served,
    /// A later truncation removed the entry, or a snapshot from the leader replaced it.
    Replaced,
    /// A crash interrupted the record's batch. The server will remove the record when it next starts.
    Torn,
    /// A server wouldn't use the record. Either the record comes after corruption, its segment is no longer
    /// part of the log, or no server can start in this directory.
    NotServed,
}

impl fmt::Display for RecordState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RecordState::Served => "served",
            RecordState::Replaced => "replaced",
            RecordState::Torn => "torn",
            RecordState::NotServed => "not served",
        })
    }
}

/// A summary of the records in one segment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SegmentContents {
    /// Offset at which the last record ends.
    pub(super) end: u64,
    /// The lowest and highest batch numbers.
    pub(super) batches: Option<(u64, u64)>,
    /// The IDs of the first and last entries, by position in the file.
    pub(super) entries: Option<(EntryId, EntryId)>,
}

/// Returns a summary of each segment, and the lowest index that the log was ever truncated to according to
/// its truncation records.
pub(super) fn summary(
    disk: &mut dyn Disk,
    survey: &Survey,
) -> Result<(BTreeMap<u64, SegmentContents>, Option<Index>), StorageError> {
    let (mut all, mut lowest): (BTreeMap<u64, SegmentContents>, _) = (BTreeMap::new(), None);
    let served = served(survey);
    for segment in &survey.segments {
        let mut holds = SegmentContents {
            end: segment.header().map_or(0, |_| HEADER as u64),
            ..SegmentContents::default()
        };
        walk_segment(disk, survey, &served, segment, &mut |record| {
            holds.end = holds.end.max(record.end());
            let (first, last) = holds.batches.unwrap_or((record.batch, record.batch));
            holds.batches = Some((first.min(record.batch), last.max(record.batch)));
            match record.kind {
                RecordKind::Entry(_) | RecordKind::UnknownEntry(_) => {
                    holds.entries = Some((holds.entries.map_or(record.id, |(first, _)| first), record.id));
                }
                RecordKind::TruncateAfter if record.standing == RecordState::Served => {
                    lowest =
                        Some(lowest.map_or(record.id.index, |lowest: Index| lowest.min(record.id.index)));
                }
                RecordKind::TruncateAfter | RecordKind::Trailer => {}
            }
        })?;
        all.insert(segment.number, holds);
    }
    Ok((all, lowest))
}

/// Passes every record to `each`, in order of segment number and offset.
pub(super) fn walk(
    disk: &mut dyn Disk,
    survey: &Survey,
    each: &mut dyn FnMut(Record),
) -> Result<(), StorageError> {
    let served = served(survey);
    survey.segments.iter().try_for_each(|segment| walk_segment(disk, survey, &served, segment, each))
}

/// Returns a catalog of the entries that a server would use if it started in this directory.
pub(super) fn served(survey: &Survey) -> Catalog {
    if !is_used(survey) || survey.is_conflicting() {
        Catalog::after(survey.usable_snapshot())
    } else {
        survey.scanned.catalog.clone()
    }
}

/// Returns whether a server that started in this directory would continue the existing log.
fn is_used(survey: &Survey) -> bool {
    let starts = matches!(survey.verdict, Verdict::Serve | Verdict::Truncate | Verdict::Abstain);
    starts && !survey.restarts()
}

/// Returns the offset at which the log's valid batches end in a segment.
fn limit(survey: &Survey, segment: &Segment) -> u64 {
    let reached = if is_used(survey) { survey.scanned.reached } else { 0 };
    let log_segments = &survey.log_segments[..reached];
    let Some(place) = log_segments.iter().position(|held| held.number == segment.number) else { return 0 };
    match log_segments.get(place + 1).and_then(Segment::header) {
        Some(next) => next.at,
        None => survey.scanned.tail.map_or(0, |tail| tail.offset),
    }
}

fn walk_segment(
    disk: &mut dyn Disk,
    survey: &Survey,
    served: &Catalog,
    segment: &Segment,
    each: &mut dyn FnMut(Record),
) -> Result<(), StorageError> {
    if segment.head == Decoded::Foreign {
        return Ok(());
    }
    let seed = survey.scanned.seed(segment, survey.manifest().identity);
    let limit = limit(survey, segment);
    let file = Arc::<str>::from(names::segment(segment.number));
    let mut read = |number, offset, buffer: &mut [u8]| {
        let name = names::segment(number);
        disk.read_at(&name, offset, buffer).map_err(failed("read", &name))
    };
    let mut window = Window::new(&mut read, segment.number, segment.length);
    let mut at = HEADER as u64;
    loop {
        let found = window.header(at)?.and_then(|bytes| RecordHeader::decode(bytes, segment.number, seed));
        let Some((header, _)) = found else {
            let mut next = None;
            window.search(at + ALIGNMENT, seed, &mut |place, _| {
                next = Some(place);
                ControlFlow::Break(())
            })?;
            match next {
                Some(next) => at = next,
                None => return Ok(()),
            }
            continue;
        };
        let whole = window.record(at, seed)?.is_some();
        let record = Record {
            file: file.clone(),
            offset: at,
            batch: header.batch,
            kind: kind(&header),
            id: header.id,
            time: header.time,
            length: header.length,
            payload: if whole { Some(window.payload(at, header.length)?) } else { None },
            standing: state(survey, served, &header, at, limit),
        };
        at = record.end();
        each(record);
    }
}

fn kind(header: &RecordHeader) -> RecordKind {
    match header.kind {
        Kind::Entry => EntryKind::from_number(header.entry_kind)
            .map_or(RecordKind::UnknownEntry(header.entry_kind), RecordKind::Entry),
        Kind::TruncateAfter => RecordKind::TruncateAfter,
        Kind::Trailer => RecordKind::Trailer,
    }
}

fn state(survey: &Survey, served: &Catalog, header: &RecordHeader, at: u64, limit: u64) -> RecordState {
    if at < limit {
        // The same entry may have been written, truncated and written again, in which case it has several
        // records. The catalog's position for the entry comes after all but the newest record, so any record
        // before that position was replaced.
        let there = served.locate(header.id.index);
        let holds = served.id_at(header.id.index) == Some(header.id)
            && there.is_some_and(|there| there.segment == header.segment && there.offset <= at);
        return if header.kind != Kind::Entry || holds { RecordState::Served } else { RecordState::Replaced };
    }
    let failing = survey.scanned.tail.map_or(1, |tail| tail.next_batch);
    let behind = survey.scanned.tail.is_some_and(|tail| tail.segment == header.segment)
        || survey.ending.remains_in.contains(&header.segment);
    if survey.verdict == Verdict::Truncate && behind && header.batch == failing {
        RecordState::Torn
    } else {
        RecordState::NotServed
    }
}
