//! Collects all facts about a data directory. It only reads.

use atomix_protocol::{Entry, EntryId, Index, Term};
use atomix_storage::StorageError;

use super::ending::{LogEnd, ending};
use super::finding::{self, Finding};
use super::fit::fit;
use super::log_segments::{Segment, heads, log_segments};
use super::scan::{EntrySink, Scan, scan};
use super::verdict::{Facts, Fit, Format, ManifestState, Verdict};
use crate::Disk;
use crate::disk::failed;
use crate::format::{Decoded, MARK_BYTES, Mark};
use crate::manifest::{Copies, Manifest};
use crate::names::{self, Listing};
use crate::snapshot::Snapshots;
use crate::verifying::Consumer;
use crate::window::Read;

/// An id behind every possible entry.
const MAX_ENTRY_ID: EntryId = EntryId::new(Term(u64::MAX - 1), Index(u64::MAX - 1));

/// The content of a data directory, and the decision that follows from it.
pub(crate) struct Survey {
    pub(crate) listing: Listing,
    pub(crate) copies: Copies,
    pub(crate) mark: Option<Mark>,
    pub(crate) segments: Vec<Segment>,
    /// Segments that form the log. Corrupt segments that only older snapshots need are left out.
    pub(crate) log_segments: Vec<Segment>,
    pub(crate) scanned: Scan,
    pub(crate) ending: LogEnd,
    pub(crate) snapshots: Snapshots,
    pub(crate) facts: Facts,
    /// Name of the matching row in the decision table.
    pub(crate) row: &'static str,
    pub(crate) verdict: Verdict,
    /// No truncation in the log removes entries up to this index, according to the manifest.
    pub(crate) stable_until: Index,
    /// What is corrupt, where, and what follows from it.
    pub(crate) findings: Vec<Finding>,
    /// Number of findings that do not influence the decision. They come first.
    pub(crate) advisory_findings: usize,
}

impl Survey {
    /// Reads a directory. Passes entries after the snapshot to `entry`. The entries in [`Scan::kept`]
    /// follow them if the log fits the snapshot.
    ///
    /// # Errors
    /// If the device refused, a file looks like a server's file but is not one, or the files are of two clusters.
    pub(crate) fn of(
        disk: &mut dyn Disk,
        snapshot: &mut Consumer<'_>,
        entry: &mut dyn FnMut(Entry),
    ) -> Result<Survey, StorageError> {
        Survey::read(disk, snapshot, Some(entry))
    }

    /// Like [`Survey::of`], but without entries, so that memory use does not grow with the log. The result is
    /// the same, unless a truncation in the log removes entries up to [`Survey::stable_until`].
    ///
    /// # Errors
    /// Those of [`Survey::of`].
    pub(crate) fn without_entries(disk: &mut dyn Disk) -> Result<Survey, StorageError> {
        Survey::read(disk, &mut |_, _| (), None)
    }

    fn read(
        disk: &mut dyn Disk,
        snapshot: &mut Consumer<'_>,
        entry: Option<&mut dyn FnMut(Entry)>,
    ) -> Result<Survey, StorageError> {
        let listing = Listing::of(disk.list().map_err(failed("list", "the data directory"))?)?;
        let copies = Copies::read(disk, &listing)?;
        let manifest = copies.newest().map(|(_, manifest)| manifest.clone()).unwrap_or_default();
        let mark = read_mark(disk, &listing)?;
        let snapshots = Snapshots::recover(disk, &listing.snapshots, snapshot)?;
        refuse_mixture(&manifest, &snapshots)?;
        let usable = snapshots.usable();
        let mut read = |segment, offset, buffer: &mut [u8]| {
            let name = names::segment(segment);
            disk.read_at(&name, offset, buffer).map_err(failed("read", &name))
        };
        let segments = heads(&listing.segments, &mut read)?;
        let mut log_segments = log_segments(&segments);
        let mut findings = finding::of_files(&copies, &listing, &snapshots);
        findings.extend(finding::headerless(&segments, &log_segments, &manifest).map(finding::of_headerless));
        let newest = newest_of(&snapshots, &manifest);
        let format = format_of(&copies, &segments, &snapshots);
        // Entries whose fate is uncertain are kept until the whole log is read. While the server has no vote
        // because of corruption, its snapshot may be older than the one after which the log was restarted.
        let certain = usable == newest
            && format == Format::Ours
            && copies.newest().is_some()
            && manifest.repair_until.is_none();
        let stable_until = manifest.truncated.map_or(Index(u64::MAX), |(_, lowest)| lowest);
        let stable_until = if certain { stable_until } else { Index::ZERO };
        let mut none = |_| ();
        let start = usable.unwrap_or_default();
        let begins =
            |segment: &&Segment| segment.header().is_some_and(|header| header.base.index <= start.index);
        let first = log_segments.iter().rev().find(begins).map_or(0, |segment| segment.number);
        let mut wanted = match entry {
            Some(entry) => EntrySink { start, first, stable_until, entry },
            // No entry is behind `MAX_ENTRY_ID`, so none is returned or kept.
            None => EntrySink { start: MAX_ENTRY_ID, first, stable_until, entry: &mut none },
        };
        let scanned = scan_needed(&mut log_segments, start, &mut wanted, &mut findings, &mut read)?;
        let ending = ending(&segments, &log_segments, &scanned, mark, &manifest, &mut read)?;
        let facts = Facts {
            format,
            manifest: state_of(&copies),
            // A segment without a valid header may have been prepared for a log that never started.
            files: segments.iter().any(|segment| segment.header().is_some())
                || !listing.snapshots.is_empty()
                || mark.is_some(),
            evidence: ending.evidence,
            behind: ending.behind,
            fit: fit(&scanned.catalog, usable, newest),
        };
        let (row, verdict) = facts.decide();
        let mut survey = Survey {
            listing,
            copies,
            mark,
            segments,
            log_segments,
            scanned,
            ending,
            snapshots,
            facts,
            row,
            verdict,
            stable_until,
            advisory_findings: findings.len(),
            findings,
        };
        survey.findings.extend(finding::of_log(&survey));
        Ok(survey)
    }

    /// Returns the newest manifest, or an empty one.
    pub(crate) fn manifest(&self) -> Manifest {
        self.copies.newest().map(|(_, manifest)| manifest.clone()).unwrap_or_default()
    }

    /// Returns the newest snapshot that is known to have existed.
    pub(crate) fn newest_snapshot(&self) -> Option<EntryId> {
        newest_of(&self.snapshots, &self.manifest())
    }

    /// Returns the newest snapshot that verifies.
    pub(crate) fn usable_snapshot(&self) -> EntryId {
        self.snapshots.usable().unwrap_or(EntryId::ZERO)
    }

    /// Whether the log is corrupt. Then the segment at its end gets no more batches, and no later segment
    /// number is used again.
    pub(crate) fn is_log_corrupt(&self) -> bool {
        self.verdict == Verdict::Abstain && self.facts.is_log_corrupt()
    }

    /// Whether the log restarts after the snapshot, because entries between them are missing.
    pub(crate) fn restarts(&self) -> bool {
        self.is_log_corrupt() && self.facts.fit == Fit::Gap
    }

    /// Whether the log is emptied because it conflicts with a snapshot that a leader sent. It then continues
    /// after the snapshot.
    pub(crate) fn is_conflicting(&self) -> bool {
        self.facts.fit == Fit::Conflicting && self.verdict != Verdict::Fresh
    }

    /// Returns the numbers of the segments that have lost their headers.
    pub(crate) fn headerless(&self) -> impl Iterator<Item = u64> + '_ {
        finding::headerless(&self.segments, &self.log_segments, &self.manifest())
    }

    /// Returns the index that the log must reach before the server may vote: the highest one that may have
    /// been acknowledged, or an earlier value if that is higher.
    pub(crate) fn repair_until(&self) -> Option<Index> {
        let missing = (self.verdict == Verdict::Abstain).then(|| {
            let snapshot = self.newest_snapshot().map_or(Index::ZERO, |last| last.index);
            self.ending.reach.max(self.scanned.catalog.last().index).max(snapshot)
        });
        self.manifest().repair_until.into_iter().chain(missing).max()
    }

    /// Returns what is corrupt, for the status of a starting server. The status itself reports the progress
    /// of repairs.
    pub(crate) fn corruption(&self) -> Vec<String> {
        let (harmless, log) = self.findings.split_at(self.advisory_findings);
        harmless.iter().map(ToString::to_string).chain(log.iter().map(Finding::found)).collect()
    }

    /// Returns the reason why the directory can't be used, if there is one.
    pub(crate) fn refusal(&self) -> Option<StorageError> {
        match self.verdict {
            Verdict::Foreign => Some(StorageError::OtherVersion(foreign(self))),
            Verdict::Lost => Some(StorageError::Corrupt(finding::LOST.into())),
            Verdict::Fresh | Verdict::Serve | Verdict::Truncate | Verdict::Abstain => None,
        }
    }
}

/// Refuses the snapshot of another cluster, which remains if one directory is copied over another. Recovery would
/// take it for a leader's, and empty the log.
fn refuse_mixture(manifest: &Manifest, snapshots: &Snapshots) -> Result<(), StorageError> {
    match (&manifest.configuration, &snapshots.newest) {
        (Some(ours), Some(snapshot)) if ours.cluster != snapshot.configuration.cluster => {
            Err(StorageError::Foreign(format!(
                "it mixes files from two clusters (its manifest is from cluster {}, but {} is from cluster \
                 {}): always copy a data directory into an empty one",
                ours.cluster,
                names::snapshot(snapshot.last),
                snapshot.configuration.cluster
            )))
        }
        _ => Ok(()),
    }
}

fn state_of(copies: &Copies) -> ManifestState {
    match (copies.newest(), copies.was_never_complete()) {
        (Some(_), _) => ManifestState::Whole,
        (None, true) => ManifestState::NeverComplete,
        (None, false) => ManifestState::Lost,
    }
}

fn newest_of(snapshots: &Snapshots, manifest: &Manifest) -> Option<EntryId> {
    snapshots.newest_file().into_iter().chain(manifest.snapshot).max_by_key(|id| (id.index, id.term))
}

fn format_of(copies: &Copies, segments: &[Segment], snapshots: &Snapshots) -> Format {
    let foreign = copies.is_foreign()
        || segments.iter().any(|segment| segment.head == Decoded::Foreign)
        || snapshots.foreign.is_some();
    if foreign { Format::Foreign } else { Format::Ours }
}

fn foreign(survey: &Survey) -> String {
    let name = finding::foreign_files(survey).next().unwrap_or_default();
    format!("{name} {}", finding::FOREIGN)
}

/// Scans the log from the first valid segment that the snapshot needs. Removes earlier segments from
/// `log_segments`.
fn scan_needed(
    log_segments: &mut Vec<Segment>,
    start: EntryId,
    wanted: &mut EntrySink<'_>,
    findings: &mut Vec<Finding>,
    read: &mut Read<'_>,
) -> Result<Scan, StorageError> {
    loop {
        let scanned = scan(log_segments, wanted, read)?;
        // Behind the corruption, a later segment may continue from an entry that the snapshot covers. The newest
        // such segment has everything after the snapshot, because it replaced the segments before it.
        let covers = |segment: &Segment| {
            let base = segment.header().map(|header| header.base.index);
            start.index > Index::ZERO && base.is_some_and(|base| base <= start.index)
        };
        let Some(covered) = log_segments[scanned.reached..].iter().rposition(covers) else {
            return Ok(scanned);
        };
        findings.extend(scanned.tail.map(finding::of_covered));
        log_segments.drain(..scanned.reached + covered);
    }
}

fn read_mark(disk: &mut dyn Disk, listing: &Listing) -> Result<Option<Mark>, StorageError> {
    if listing.mark.is_none() {
        return Ok(None);
    }
    let mut bytes = [0; MARK_BYTES as usize];
    let read = disk.read_at(names::MARK, 0, &mut bytes).map_err(failed("read", names::MARK))?;
    Ok(Mark::newest(&bytes[..read]))
}
