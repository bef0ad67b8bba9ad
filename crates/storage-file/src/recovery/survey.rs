//! Reads a data directory without changing it, and collects everything that recovery needs to know.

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

/// An ID that is higher than that of any real entry.
const MAX_ENTRY_ID: EntryId = EntryId::new(Term(u64::MAX - 1), Index(u64::MAX - 1));

/// The contents of a data directory, and the verdict on how a server should start from it.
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
    /// The highest index that can be delivered during the scan, because the manifest shows that no truncation
    /// removes it. Zero if all entries must be held back until the scan is complete.
    pub(crate) stable_until: Index,
    /// The problems that were found, with their locations and consequences.
    pub(crate) findings: Vec<Finding>,
    /// How many of the `findings` don't affect the verdict. These come first in the list.
    pub(crate) advisory_findings: usize,
}

impl Survey {
    /// Surveys a directory, and passes the entries that follow the snapshot to `entry`.
    ///
    /// Some entries may be held back in [`Scan::kept`]. The caller should deliver those next if the log
    /// continues from the snapshot.
    ///
    /// # Errors
    /// Returns an error if a file can't be read, if an unknown file is named like a server's file, or if the
    /// files come from two clusters.
    pub(crate) fn of(
        disk: &mut dyn Disk,
        snapshot: &mut Consumer<'_>,
        entry: &mut dyn FnMut(Entry),
    ) -> Result<Survey, StorageError> {
        Survey::read(disk, snapshot, Some(entry))
    }

    /// Like [`Survey::of`], but doesn't collect entries, so that their payloads don't accumulate in memory.
    ///
    /// The result is the same, unless a truncation in the log removes entries at or before
    /// [`Survey::stable_until`].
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
        // Deliver entries during the scan only if nothing that we've found so far could invalidate them.
        // Otherwise, hold them back until the whole log is read. We also hold them back during an unfinished
        // log repair, because the log may have been restarted from a newer snapshot than the one that we
        // have.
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
            // The caller doesn't want any entries. No entry comes after `MAX_ENTRY_ID`, so starting there
            // means that none is delivered or held in memory.
            None => EntrySink { start: MAX_ENTRY_ID, first, stable_until, entry: &mut none },
        };
        let scanned = scan_needed(&mut log_segments, start, &mut wanted, &mut findings, &mut read)?;
        let ending = ending(&segments, &log_segments, &scanned, mark, &manifest, &mut read)?;
        let facts = Facts {
            format,
            manifest: state_of(&copies),
            // Don't count a segment without a valid header, which may have been preallocated for a log that
            // was never started.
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

    /// Returns the last entry of the newest valid snapshot, or `EntryId::ZERO` if there is none.
    pub(crate) fn usable_snapshot(&self) -> EntryId {
        self.snapshots.usable().unwrap_or(EntryId::ZERO)
    }

    /// Returns whether the server will start with a corrupt log. If so, it writes nothing more to the log's
    /// last segment, and doesn't reuse the numbers of any later segments.
    pub(crate) fn is_log_corrupt(&self) -> bool {
        self.verdict == Verdict::Abstain && self.facts.is_log_corrupt()
    }

    /// Returns whether a new log must be started after the snapshot, because entries are missing between the
    /// snapshot and the existing log.
    pub(crate) fn restarts(&self) -> bool {
        self.is_log_corrupt() && self.facts.fit == Fit::Gap
    }

    /// Returns whether the log must be emptied because it conflicts with a snapshot that a leader sent. The
    /// log then continues after the snapshot.
    pub(crate) fn is_conflicting(&self) -> bool {
        self.facts.fit == Fit::Conflicting && self.verdict != Verdict::Fresh
    }

    /// Returns the numbers of the segments that lost their headers.
    pub(crate) fn headerless(&self) -> impl Iterator<Item = u64> + '_ {
        finding::headerless(&self.segments, &self.log_segments, &self.manifest())
    }

    /// Returns the index that the log must reach before the server may vote. This is the highest index that
    /// the server may have acknowledged. If an earlier repair is unfinished and has a higher target, returns
    /// that target instead.
    pub(crate) fn repair_until(&self) -> Option<Index> {
        let missing = (self.verdict == Verdict::Abstain).then(|| {
            let snapshot = self.newest_snapshot().map_or(Index::ZERO, |last| last.index);
            self.ending.reach.max(self.scanned.catalog.last().index).max(snapshot)
        });
        self.manifest().repair_until.into_iter().chain(missing).max()
    }

    /// Returns descriptions of the corruption, to be shown in the server's status. For problems that affect
    /// how the server starts, the description omits the consequences, because the status reports the repair's
    /// progress separately.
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

/// Rejects a snapshot from another cluster, which can be left behind when one directory is copied over
/// another. Recovery would otherwise assume that a leader sent the snapshot, and empty the log.
fn refuse_mixture(manifest: &Manifest, snapshots: &Snapshots) -> Result<(), StorageError> {
    match (&manifest.configuration, &snapshots.newest) {
        (Some(ours), Some(snapshot)) if ours.cluster != snapshot.configuration.cluster => {
            Err(StorageError::Foreign(format!(
                "the directory contains files from two clusters (the manifest is from cluster {}, but {} is \
                 from cluster {}); when you copy a data directory, make sure that the destination is empty",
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

/// Scans the log, skipping corrupt segments if the snapshot that ends at `start` makes them unnecessary. The
/// skipped segments are removed from `log_segments`.
fn scan_needed(
    log_segments: &mut Vec<Segment>,
    start: EntryId,
    wanted: &mut EntrySink<'_>,
    findings: &mut Vec<Finding>,
    read: &mut Read<'_>,
) -> Result<Scan, StorageError> {
    loop {
        let scanned = scan(log_segments, wanted, read)?;
        // If the scan stopped early, look for a later segment whose base (the entry just before the segment)
        // is covered by the snapshot. The newest such segment and its successors contain all entries after
        // the snapshot, so we can rescan from there.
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
