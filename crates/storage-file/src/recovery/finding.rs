//! Produces the descriptions of corruption that operators see.

use std::fmt;

use atomix_protocol::Index;
use atomix_protocol::durable::REACH_UNKNOWN;

use super::log_segments::Segment;
use super::scan::Tail;
use super::survey::Survey;
use super::verdict::{Fit, Verdict};
use crate::format::Decoded;
use crate::manifest::{Copies, Copy, Manifest};
use crate::names::{self, Listing};
use crate::snapshot::Snapshots;

/// Why a directory without a valid manifest can't be used.
pub(super) const LOST: &str = "the server's identity, term and vote are lost (neither manifest-0 nor \
    manifest-1 is intact), so it can no longer vote safely";
/// Description of a valid file that this version can't read.
pub(crate) const FOREIGN: &str =
    "was written by another version of Atomix, in a format that this version can't read";

/// A problem in a data directory, with its location and its consequences.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The name of the affected file, if the problem is limited to one file.
    pub file: Option<String>,
    /// The offset of the problem in that file, if it has a specific position.
    pub offset: Option<u64>,
    /// A description of the problem.
    pub what: String,
    /// A description of the problem's consequences.
    pub follows: String,
}

impl Finding {
    /// Creates a finding about a whole file.
    pub(crate) fn of(
        file: impl Into<String>,
        what: impl Into<String>,
        follows: impl Into<String>,
    ) -> Finding {
        Finding { file: Some(file.into()), offset: None, what: what.into(), follows: follows.into() }
    }

    /// Adds an offset.
    pub(crate) fn at(self, offset: u64) -> Finding {
        Finding { offset: Some(offset), ..self }
    }

    /// Returns what is wrong and where, without the consequences.
    pub(crate) fn found(&self) -> String {
        match (&self.file, self.offset) {
            (Some(file), Some(offset)) => format!("{file} at {offset}: {}", self.what),
            (Some(file), None) => format!("{file}: {}", self.what),
            (None, _) => self.what.clone(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.found(), self.follows)
    }
}

/// Reports corrupt or missing manifest copies and snapshots.
pub(super) fn of_files(copies: &Copies, listing: &Listing, snapshots: &Snapshots) -> Vec<Finding> {
    let mut findings = Vec::new();
    let other = "the other copy is intact and will replace this one at the next startup";
    for (copy, name) in copies.0.iter().zip(names::MANIFESTS).filter(|_| copies.newest().is_some()) {
        match copy {
            Copy::Corrupt { .. } => findings.push(Finding::of(name, "is corrupt", other)),
            Copy::Missing => findings.push(Finding::of(name, "is missing", other)),
            Copy::Foreign | Copy::Whole(..) => {}
        }
    }
    let usable = snapshots.usable();
    let instead = match usable {
        Some(usable) => format!("the newest valid snapshot ends at {usable}"),
        None => "there is no valid snapshot".to_owned(),
    };
    let named = copies.newest().and_then(|(_, manifest)| manifest.snapshot);
    let lost = named.filter(|named| !listing.snapshots.iter().any(|(last, _)| last == named));
    findings.extend(lost.map(|last| Finding::of(names::snapshot(last), "is missing", instead.clone())));
    let corrupt = snapshots.corrupt.iter();
    findings.extend(corrupt.map(|last| Finding::of(names::snapshot(*last), "is corrupt", instead.clone())));
    findings
}

/// Describes a segment that lost its header.
pub(super) fn of_headerless(segment: u64) -> Finding {
    Finding::of(
        names::segment(segment),
        "has lost its header",
        "the contents of this file are no longer part of the log",
    )
}

/// Returns the numbers of the segments that lost their headers. Segments numbered above the newest one that
/// was started are excluded, because they were only preallocated and never had a header.
pub(super) fn headerless<'a>(
    segments: &'a [Segment],
    log_segments: &[Segment],
    manifest: &Manifest,
) -> impl Iterator<Item = u64> + use<'a> {
    let begun = log_segments.last().map_or(0, |segment| segment.number).max(manifest.segment);
    let lost = move |segment: &&Segment| segment.head == Decoded::Invalid && segment.number <= begun;
    segments.iter().filter(lost).map(|segment| segment.number)
}

/// Describes corruption in a part of the log that a snapshot already covers, so that no data is lost.
pub(super) fn of_covered(tail: Tail) -> Finding {
    let what = format!("batch {} is corrupt", tail.next_batch);
    let follows = "a snapshot covers this batch, so nothing is lost; the corrupt data will be removed at \
        the next startup";
    Finding::of(names::segment(tail.segment), what, follows).at(tail.offset)
}

/// Returns the names of valid files that this version can't read.
pub(super) fn foreign_files(survey: &Survey) -> impl Iterator<Item = String> + use<'_> {
    let manifests = survey.copies.0.iter().zip(names::MANIFESTS);
    let manifests = manifests.filter(|(copy, _)| **copy == Copy::Foreign).map(|(_, name)| name.to_owned());
    let segments = survey.segments.iter().filter(|segment| segment.head == Decoded::Foreign);
    let segments = segments.map(|segment| names::segment(segment.number));
    manifests.chain(segments).chain(survey.snapshots.foreign.map(names::snapshot))
}

/// Describes why the server must withhold its vote or can't start, if that is the verdict.
pub(super) fn of_log(survey: &Survey) -> Vec<Finding> {
    match survey.verdict {
        Verdict::Fresh | Verdict::Serve | Verdict::Truncate => Vec::new(),
        Verdict::Foreign => foreign_files(survey)
            .map(|name| Finding::of(name, FOREIGN, "this version of Atomix can't start with this file"))
            .collect(),
        Verdict::Lost => {
            let follows =
                format!("no server can start with this directory; {}", atomix_protocol::advice::REJOIN);
            vec![Finding { file: None, offset: None, what: LOST.into(), follows }]
        }
        Verdict::Abstain => of_missing(survey),
    }
}

/// Describes the part of the log that a leader must resend before the server may vote.
pub(crate) fn up_to(until: Index) -> String {
    if until == REACH_UNKNOWN { "the whole log".into() } else { format!("all entries up to index {until}") }
}

fn of_missing(survey: &Survey) -> Vec<Finding> {
    let until = up_to(survey.repair_until().unwrap_or(REACH_UNKNOWN));
    let follows = format!("the server can't vote until a leader resends {until}");
    let mut findings = Vec::new();
    let scanned = &survey.scanned;
    if !survey.ending.explanation.is_empty() {
        let what = survey.ending.explanation.clone();
        let follows = follows.clone();
        findings.push(match scanned.tail {
            Some(tail) => Finding::of(names::segment(tail.segment), what, follows).at(tail.offset),
            None => Finding { file: None, offset: None, what: format!("the log: {what}"), follows },
        });
    }
    let base = scanned.catalog.base();
    let last = scanned.catalog.last();
    let start = survey.usable_snapshot();
    let newest = survey.newest_snapshot().unwrap_or_default();
    let what = match survey.facts.fit {
        Fit::Joined | Fit::Conflicting => return findings,
        Fit::Short => {
            format!("the log ends with {last}, but a snapshot that ended at {newest} is corrupt or lost")
        }
        Fit::Gap if base.index > start.index => {
            format!(
                "the log starts after {base} and ends at {last}, so the entries between {start} and {base} \
                 are missing"
            )
        }
        Fit::Gap => format!(
            "a snapshot that ended at {newest} is corrupt or lost, and entries after {start} are missing"
        ),
    };
    let file = scanned.tail.map(|tail| {
        // Choose the file to name in the finding. If there is a gap after the snapshot, name the log's first
        // segment. Otherwise, name the segment in which the log ends.
        let begin = survey.log_segments.first().filter(|_| survey.facts.fit == Fit::Gap);
        names::segment(begin.map_or(tail.segment, |segment| segment.number))
    });
    findings.push(Finding { file, offset: None, what, follows });
    findings
}
