//! Examines what follows the log's last valid batch, and looks for evidence that more of the log was synced.
//!
//! The *invalid batch* is the one that would come next. Any of its records that reached the disk are its
//! *remains*.

use std::ops::ControlFlow;

use atomix_protocol::Index;
use atomix_protocol::durable::REACH_UNKNOWN;
use atomix_storage::StorageError;

use super::log_segments::Segment;
use super::scan::Scan;
use super::verdict::{Behind, Evidence};
use crate::format::{Mark, RecordHeader, record_bytes};
use crate::manifest::Manifest;
use crate::names;
use crate::window::{Read, Window};

/// What recovery found after the log's last valid batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogEnd {
    pub(crate) evidence: Evidence,
    pub(crate) behind: Behind,
    /// The offset in the log's last segment where the leftover records of the invalid batch end.
    pub(crate) remains: u64,
    /// The highest index that the log is known to have contained, or `REACH_UNKNOWN` if the newest segment is
    /// lost.
    pub(crate) reach: Index,
    /// Highest batch number found anywhere.
    pub(crate) batches: u64,
    /// The segments after the end of the log that have no valid header.
    pub(crate) headerless: Vec<u64>,
    /// Later segments that contain records of the invalid batch.
    pub(crate) remains_in: Vec<u64>,
    /// A message for the operator that says which batch is invalid, and why an interrupted write can't
    /// explain it. Empty if the log ends cleanly or with a partly written batch.
    pub(crate) explanation: String,
}

/// Looks for evidence that the log was synced beyond its last valid batch (D3).
pub(crate) fn ending(
    segments: &[Segment],
    log_segments: &[Segment],
    scanned: &Scan,
    mark: Option<Mark>,
    manifest: &Manifest,
    read: &mut Read<'_>,
) -> Result<LogEnd, StorageError> {
    let (segment, at) = scanned.tail.map_or((0, 0), |tail| (tail.segment, tail.offset));
    let failing = scanned.tail.map_or(1, |tail| tail.next_batch);
    let mut search = Search::new(segment, failing, at);
    if let Some(tail) = scanned.tail {
        search.file(&mut Window::new(read, segment, tail.length.saturating_sub(at)), at, tail.seed)?;
    }
    let mut headerless = Vec::new();
    for behind in segments.iter().filter(|behind| behind.number > segment) {
        if behind.header().is_none() {
            headerless.push(behind.number);
        }
        let seed = scanned.seed(behind, manifest.identity);
        search.file(&mut Window::new(read, behind.number, behind.length), 0, seed)?;
    }
    let not_joined = &log_segments[scanned.reached..];
    for header in not_joined.iter().filter_map(Segment::header) {
        search.reach = search.reach.max(header.base.index);
        search.batches = search.batches.max(header.first_batch);
    }
    // Choose the wording of the explanation. If the log has no segments, there is no batch to call corrupt.
    let fails = if scanned.tail.is_some() {
        format!("batch {failing} is corrupt")
    } else {
        "the log is missing".into()
    };
    let synced = mark.filter(|mark| mark.batch >= failing);
    let newest = segments.iter().find(|segment| segment.number == manifest.segment);
    let lost = manifest.segment > segment && newest.and_then(Segment::header).is_none();
    let (evidence, behind, explanation) = if let Some(mark) = synced {
        let there = mark.segment;
        let offset = mark.offset;
        let batch = mark.batch;
        let last = mark.last;
        let there = names::segment(there);
        let text = format!(
            "{fails}, but the log was synced up to {there} at {offset} (batch {batch}, entry {last})"
        );
        (Evidence::Batch, search.behind(not_joined), text)
    } else if lost {
        let text =
            format!("{fails}, and {} is missing or has lost its header", names::segment(manifest.segment));
        (Evidence::Segment, search.behind(not_joined), text)
    } else if let Some(next) = not_joined.first() {
        (Evidence::Nothing, Behind::Later, format!("{fails} before {}", names::segment(next.number)))
    } else if let Some((there, offset, batch)) = search.later {
        let there = names::segment(there);
        let text = format!("{fails}, but {there} at {offset} holds a record of batch {batch}");
        (Evidence::Nothing, Behind::Later, text)
    } else {
        (Evidence::Nothing, search.behind(not_joined), String::new())
    };
    let marked_index = mark.map_or(Index::ZERO, |mark| mark.last.index);
    let marked_batch = mark.map_or(0, |mark| mark.batch);
    Ok(LogEnd {
        evidence,
        behind,
        remains: search.remains,
        // If a segment is lost, we can't tell which entries it contained. The sync mark doesn't help, because
        // it isn't synced itself and may be out of date. The server must then catch up with the leader's
        // whole log.
        reach: if lost { REACH_UNKNOWN } else { search.reach.max(marked_index).max(manifest.segment_base) },
        batches: search.batches.max(marked_batch).max(failing - 1),
        headerless,
        remains_in: search.remains_in,
        explanation,
    })
}

/// The state of a search for records after the log's last valid batch.
struct Search {
    /// Number of the last segment of the log.
    tail: u64,
    failing: u64,
    /// The offset at which the last valid batch ends in the `tail` segment.
    at: u64,
    /// Segment, offset and batch number of a record that belongs to a later batch than the invalid one.
    later: Option<(u64, u64, u64)>,
    /// The offset in the `tail` segment where the leftover records of the invalid batch end.
    remains: u64,
    /// The other segments that contain remains of the invalid batch.
    remains_in: Vec<u64>,
    reach: Index,
    batches: u64,
}

impl Search {
    fn new(tail: u64, failing: u64, at: u64) -> Self {
        let remains_in = Vec::new();
        let reach = Index::ZERO;
        Search { tail, failing, later: None, at, remains: at, remains_in, reach, batches: 0 }
    }

    fn behind(&self, not_joined: &[Segment]) -> Behind {
        if self.later.is_some() || !not_joined.is_empty() {
            Behind::Later
        } else if self.remains > self.at || !self.remains_in.is_empty() {
            Behind::Remains
        } else {
            Behind::Nothing
        }
    }

    /// Searches one segment for records, starting at `from`.
    fn file(&mut self, window: &mut Window<'_, '_>, from: u64, seed: u32) -> Result<(), StorageError> {
        let segment = window.segment;
        window.search(from, seed, &mut |at, header| {
            self.found(segment, at, header);
            ControlFlow::Continue(())
        })
    }

    fn found(&mut self, segment: u64, at: u64, header: &RecordHeader) {
        self.reach = self.reach.max(header.id.index);
        self.batches = self.batches.max(header.batch);
        if header.batch > self.failing {
            // This record belongs to a later batch. A batch is written only after the previous one was
            // synced, so the invalid batch must be corrupt and not merely torn.
            self.later.get_or_insert((segment, at, header.batch));
        }
        if header.batch == self.failing && segment == self.tail {
            self.remains = self.remains.max(at + record_bytes(header.length.into()));
        } else if header.batch == self.failing && self.remains_in.last() != Some(&segment) {
            self.remains_in.push(segment);
        }
    }
}
