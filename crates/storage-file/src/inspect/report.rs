//! The report about a data directory.

use std::collections::BTreeMap;
use std::fmt;

use atomix_protocol::{Configuration, EntryId, GroupId, HardState, Identity, Index, ServerId};
use atomix_storage::StorageError;

use super::checks;
use super::records::{self, Holds};
use crate::format::{Decoded, Mark};
use crate::manifest::Copy;
use crate::recovery::{Finding, Segment, Survey, Verdict};
use crate::{Disk, names, verifying};

/// The report about a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// What a server does when it starts with the directory.
    pub verdict: Verdict,
    /// Name of the matching row in the decision table of `docs/internals/storage-format.md`.
    pub row: &'static str,
    /// Why that row matches, in plain words.
    pub reason: String,
    /// What a server does when it starts with the directory, in plain words.
    pub next_start: String,
    /// Group of all files. This version can read only one group.
    pub group: GroupId,
    /// `None` if the directory is new, or if the identity is lost.
    pub identity: Option<Identity>,
    /// Id of the server, if the configuration contains it.
    pub server: Option<ServerId>,
    /// Term and vote.
    pub hard_state: HardState,
    /// The newest configuration in the manifest.
    pub configuration: Option<Configuration>,
    /// Index that the log must reach before the server may vote, as stored in the manifest.
    pub abstention: Option<Index>,
    /// Index that the log must reach before the server may vote, once it has started.
    pub abstains_until: Option<Index>,
    /// State of `manifest-0` and `manifest-1`.
    pub manifests: [ManifestCopy; 2],
    /// Last entry before the log. A snapshot covers it and all earlier entries.
    pub log_base: EntryId,
    /// Last entry of the log that is served; [`Report::log_base`] if there is none.
    pub log_last: EntryId,
    /// Position up to which the log is known to have been synced.
    pub mark: Option<Mark>,
    /// All segment files by number, then the spare segment and the reserve.
    pub segments: Vec<SegmentFile>,
    /// All published snapshots, the oldest first.
    pub snapshots: Vec<SnapshotFile>,
    /// Start of a batch that a crash interrupted. The next start removes it. This is not corruption.
    pub torn: Option<Place>,
    /// What is wrong; empty if nothing is.
    pub findings: Vec<Finding>,
    /// Facts that are worth knowing but not wrong.
    pub notes: Vec<String>,
}

/// A place in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Place {
    /// Name of the file.
    pub file: String,
    /// Offset in the file.
    pub offset: u64,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.file, self.offset)
    }
}

/// State of a copy of the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ManifestCopy {
    /// The file does not exist.
    Missing,
    /// Its checksums do not match.
    #[doc(alias = "Corrupt")]
    Damaged,
    /// It belongs to another version of the format, or to another group.
    Foreign,
    /// It is valid, and has this generation. The generation increases with each change.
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

/// A segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentFile {
    /// Name of the file.
    pub file: String,
    /// Number of the segment; `None` for the spare segment and the reserve.
    pub number: Option<u64>,
    /// Length of the file.
    pub bytes: u64,
    /// Offset at which its last record ends.
    pub end: u64,
    /// Purpose of the file.
    pub part: Part,
    /// Number of the previous segment, and the offset at which the log leaves it. `None` if the log starts
    /// here, or if the header is corrupt.
    pub follows: Option<(u64, u64)>,
    /// First and last batch in it.
    pub batches: Option<(u64, u64)>,
    /// First and last entry in it, in the order of their offsets.
    pub entries: Option<(EntryId, EntryId)>,
}

/// Purpose of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// It is part of the log.
    Log,
    /// It was part of the log, but the log is corrupt before it.
    #[doc(alias = "BehindCorruption")]
    BehindDamage,
    /// It is no longer part of the log. It was corrupted, or entries before it are missing.
    GivenUp,
    /// It has lost its header.
    Headless,
    /// It was created for later batches. It may contain the remains of a batch that a crash interrupted.
    Prepared,
    /// It belongs to another version of the format, or to another group.
    Foreign,
    /// The log no longer needs it. It will become the next segment.
    Spare,
    /// It is reserved for a full disk.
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

/// A published snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotFile {
    /// Name of the file.
    pub file: String,
    /// Last entry that the snapshot contains.
    pub last: EntryId,
    /// Length of the file.
    pub bytes: u64,
    /// State of the file.
    pub state: SnapshotState,
}

/// State of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotState {
    /// Its checksums match.
    Whole,
    /// Its checksums do not match.
    #[doc(alias = "Corrupt")]
    Damaged,
    /// It belongs to another version of the format, or to another group.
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
        holds: &BTreeMap<u64, Holds>,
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
            configuration: manifest.configuration,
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

fn segments(survey: &Survey, holds: &BTreeMap<u64, Holds>) -> Vec<SegmentFile> {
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
