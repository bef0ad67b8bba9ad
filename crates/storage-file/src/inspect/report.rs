//! The report about a data directory.

use std::collections::BTreeMap;
use std::fmt;

use atomix_protocol::{Configuration, EntryId, GroupId, HardState, Identity, Index, ServerId};
use atomix_storage::StorageError;

use super::checks;
use super::records::{self, SegmentContents};
use crate::format::{Decoded, Mark};
use crate::manifest::Copy;
use crate::recovery::{Finding, Segment, Survey, Verdict};
use crate::{Disk, names, verifying};

/// A report on the contents and condition of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// What a server would do if it started in this directory.
    pub verdict: Verdict,
    /// The name of the matching row in the decision table in `docs/internals/storage-format.md`.
    pub row: &'static str,
    /// A human-readable explanation of why [`row`](Self::row) matches.
    pub reason: String,
    /// A human-readable description of what a server would do if it started in this directory.
    pub next_start: String,
    /// The Raft group that the files belong to. This version can read only one group.
    pub group: GroupId,
    /// The server's identity, or `None` if the directory is new or the identity is lost.
    pub identity: Option<Identity>,
    /// The server's ID, or `None` if the stored configuration doesn't list this server.
    pub server: Option<ServerId>,
    /// The stored term and vote.
    pub hard_state: HardState,
    /// The newest cluster configuration in the manifest.
    pub configuration: Option<Configuration>,
    /// The index that the log must reach before the server may vote, as currently stored in the manifest.
    pub abstention: Option<Index>,
    /// The index that the log must reach before the server may vote, once the server has been started again.
    /// Unlike [`abstention`](Self::abstention), this accounts for corruption that the server will find at
    /// startup.
    pub abstains_until: Option<Index>,
    /// The condition of the manifest's two copies, `manifest-0` and `manifest-1`.
    pub manifests: [ManifestCopy; 2],
    /// The entry that immediately precedes the log. A snapshot covers this entry and all earlier ones.
    pub log_base: EntryId,
    /// The last log entry that a server would use. If there is none, this equals [`Report::log_base`].
    pub log_last: EntryId,
    /// The position up to which the log is known to have been synced.
    pub mark: Option<Mark>,
    /// All segment files in numerical order, followed by the spare segment and the reserve file.
    pub segments: Vec<SegmentFile>,
    /// All published snapshots, oldest first.
    pub snapshots: Vec<SnapshotFile>,
    /// The start of a batch that was interrupted by a crash, if there is one.
    ///
    /// Such a batch isn't corruption. The server will remove it when it next starts.
    pub torn: Option<Place>,
    /// The problems that the inspection found. The list is empty if nothing is wrong.
    pub findings: Vec<Finding>,
    /// Observations that are worth knowing about but aren't problems.
    pub notes: Vec<String>,
}

/// A position in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Place {
    /// The name of the file.
    pub file: String,
    /// The offset in the file, in bytes.
    pub offset: u64,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.file, self.offset)
    }
}

/// The condition of one copy of the manifest, which is the file that stores the server's identity, term, vote
/// and configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ManifestCopy {
    /// The file does not exist.
    Missing,
    /// The copy is corrupt, because its checksums don't match.
    #[doc(alias = "Corrupt")]
    Damaged,
    /// The copy belongs to another version of the format, or to another Raft group.
    Foreign,
    /// The copy is valid. The value is its generation number, which increases with each change.
    Whole(u64),
}

impl fmt::Display for ManifestCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ManifestCopy::Missing => "missing",
            ManifestCopy::Damaged => "damaged",
            ManifestCopy::Foreign => "foreign",
            ManifestCopy::Whole(_) => "whole",
        })
    }
}

/// Information about one log segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentFile {
    /// The name of the file.
    pub file: String,
    /// The segment's number, or `None` for the spare segment and the reserve.
    pub number: Option<u64>,
    /// The length of the file in bytes.
    pub bytes: u64,
    /// The offset at which the segment's last record ends.
    pub end: u64,
    /// The role that the file plays in the data directory.
    pub part: Part,
    /// The previous segment's number, and the offset where that segment's part of the log ends.
    ///
    /// This is `None` if the log starts in this segment, or if the segment's header is corrupt.
    pub follows: Option<(u64, u64)>,
    /// The numbers of the first and last batches in the segment, if it has any.
    pub batches: Option<(u64, u64)>,
    /// The IDs of the first and last entries in the segment, by offset, if it has any.
    pub entries: Option<(EntryId, EntryId)>,
}

/// The role that a segment file plays in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// The segment is part of the log.
    Log,
    /// The segment was part of the log, but an earlier part of the log is corrupt.
    #[doc(alias = "BehindCorruption")]
    BehindDamage,
    /// The segment is no longer part of the log, because it was corrupted or entries that precede it are
    /// missing.
    GivenUp,
    /// The segment has lost its header.
    Headless,
    /// The segment was created for future batches. It may contain the remains of a batch that was interrupted
    /// by a crash.
    Prepared,
    /// The segment belongs to another version of the format, or to another Raft group.
    Foreign,
    /// The log no longer needs the file, which will be reused as the next segment.
    Spare,
    /// The file reserves space for when the disk is full.
    Reserve,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Part::Log => "log",
            Part::BehindDamage => "behind corruption",
            Part::GivenUp => "given up",
            Part::Headless => "headless",
            Part::Prepared => "prepared",
            Part::Foreign => "foreign",
            Part::Spare => "spare",
            Part::Reserve => "reserve",
        })
    }
}

/// Information about one published snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotFile {
    /// The name of the file.
    pub file: String,
    /// The last log entry that the snapshot covers.
    pub last: EntryId,
    /// The length of the file in bytes.
    pub bytes: u64,
    /// The result of verifying the file.
    pub state: SnapshotState,
}

/// The condition of a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotState {
    /// The snapshot is intact, and its checksums match.
    Whole,
    /// The snapshot is corrupt, because its checksums don't match.
    #[doc(alias = "Corrupt")]
    Damaged,
    /// The snapshot belongs to another version of the format, or to another Raft group.
    Foreign,
}

impl fmt::Display for SnapshotState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SnapshotState::Whole => "whole",
            SnapshotState::Damaged => "damaged",
            SnapshotState::Foreign => "foreign",
        })
    }
}

impl Report {
    pub(super) fn new(
        disk: &mut dyn Disk,
        survey: &Survey,
        holds: &BTreeMap<u64, SegmentContents>,
    ) -> Result<Report, StorageError> {
        let manifest = survey.manifest();
        let catalog = records::served(survey);
        let snapshots = snapshots(disk, survey)?;
        let segments = segments(survey, holds);
        let mut findings = survey.findings.clone();
        findings.extend(checks::snapshots(survey, &snapshots));
        findings.extend(checks::mark(disk, survey)?);
        findings.extend(checks::seal(survey).or_else(|| checks::pending_repair(survey)));
        let member =
            manifest.identity.zip(manifest.configuration.as_ref()).and_then(|(own, configuration)| {
                configuration.member_by_incarnation(own.incarnation).map(|member| member.id)
            });
        Ok(Report {
            verdict: survey.verdict,
            row: survey.row,
            reason: checks::reason(survey),
            next_start: checks::next_start(survey),
            group: GroupId::DEFAULT,
            identity: manifest.identity,
            server: member,
            hard_state: manifest.hard_state,
            configuration: manifest.configuration.as_deref().cloned(),
            abstention: manifest.repair_until,
            abstains_until: survey.repair_until(),
            manifests: survey.copies.0.each_ref().map(copy),
            log_base: catalog.base(),
            log_last: catalog.last(),
            mark: survey.mark,
            notes: checks::notes(survey, &segments),
            segments,
            snapshots,
            torn: checks::torn(survey),
            findings,
        })
    }
}

fn copy(copy: &Copy) -> ManifestCopy {
    match copy {
        Copy::Missing => ManifestCopy::Missing,
        Copy::Corrupt { .. } => ManifestCopy::Damaged,
        Copy::Foreign => ManifestCopy::Foreign,
        Copy::Whole(generation, _) => ManifestCopy::Whole(*generation),
    }
}

fn snapshots(disk: &mut dyn Disk, survey: &Survey) -> Result<Vec<SnapshotFile>, StorageError> {
    let mut snapshots = Vec::new();
    for (last, bytes) in survey.listing.snapshots.iter().copied() {
        let state = match verifying::verify(disk, last, bytes, &mut |_, _| ())? {
            Decoded::Valid(_) => SnapshotState::Whole,
            Decoded::Invalid => SnapshotState::Damaged,
            Decoded::Foreign => SnapshotState::Foreign,
        };
        snapshots.push(SnapshotFile { file: names::snapshot(last), last, bytes, state });
    }
    Ok(snapshots)
}

fn segments(survey: &Survey, holds: &BTreeMap<u64, SegmentContents>) -> Vec<SegmentFile> {
    let headerless: Vec<u64> = survey.headerless().collect();
    let log = survey.segments.iter().map(|segment| {
        let holds = holds.get(&segment.number).copied().unwrap_or_default();
        let follows = segment.header().filter(|header| header.follows > 0);
        SegmentFile {
            file: names::segment(segment.number),
            number: Some(segment.number),
            bytes: segment.length,
            end: holds.end,
            part: part(survey, &headerless, segment),
            follows: follows.map(|header| (header.follows, header.at)),
            batches: holds.batches,
            entries: holds.entries,
        }
    });
    let beside = [
        (names::SPARE, survey.listing.spare, Part::Spare),
        (names::RESERVE, survey.listing.reserve, Part::Reserve),
    ];
    let beside = beside.into_iter().filter_map(|(name, bytes, part)| {
        let file = name.to_owned();
        let bytes = bytes?;
        let number = None;
        let end = 0;
        let follows = None;
        let batches = None;
        let entries = None;
        Some(SegmentFile { file, number, bytes, end, part, follows, batches, entries })
    });
    log.chain(beside).collect()
}

fn part(survey: &Survey, headerless: &[u64], segment: &Segment) -> Part {
    let place = survey.log_segments.iter().position(|held| held.number == segment.number);
    match (&segment.head, place) {
        (Decoded::Foreign, _) => Part::Foreign,
        (Decoded::Invalid, _) if headerless.contains(&segment.number) => Part::Headless,
        (Decoded::Invalid, _) => Part::Prepared,
        (Decoded::Valid(_), Some(place)) if place >= survey.scanned.reached => Part::BehindDamage,
        (Decoded::Valid(_), Some(_)) if !survey.restarts() => Part::Log,
        (Decoded::Valid(_), _) => Part::GivenUp,
    }
}
