//! Runs the checks that recovery itself skips, and explains recovery's decisions to operators.

use atomix_storage::{SEAL, StorageError};

use super::report::{Part, Place, SegmentFile, SnapshotFile, SnapshotState};
use crate::disk::failed;
use crate::format::{self, HEADER, MARK_BYTES};
use crate::manifest::Copy;
use crate::recovery::{FOREIGN, Finding, Survey, Verdict, up_to};
use crate::{Disk, names};

/// Reports problems in snapshots that are older than the newest valid one, which recovery doesn't verify.
pub(super) fn snapshots(survey: &Survey, snapshots: &[SnapshotFile]) -> Vec<Finding> {
    let newest = survey.usable_snapshot();
    let older = snapshots.iter().filter(|snapshot| snapshot.last.index < newest.index);
    let findings = older.filter_map(|snapshot| {
        let what = match snapshot.state {
            SnapshotState::Whole => return None,
            SnapshotState::Damaged => "is corrupt",
            SnapshotState::Foreign => FOREIGN,
        };
        let follows = format!("nothing is lost as long as the snapshot that ends at {newest} is intact");
        Some(Finding::of(&snapshot.file, what, follows))
    });
    findings.collect()
}

/// Reports invalid slots in the sync mark. Recovery ignores them, and uses the newest valid slot.
pub(super) fn mark(disk: &mut dyn Disk, survey: &Survey) -> Result<Vec<Finding>, StorageError> {
    let mut findings = Vec::new();
    if survey.listing.mark.is_none() {
        return Ok(findings);
    }
    let follows = match survey.mark {
        Some(mark) => format!("the other slot, which records batch {}, will be used instead", mark.batch),
        None => {
            "corruption in the last batch would be mistaken for a write that a crash interrupted".to_owned()
        }
    };
    for slot in [0, MARK_BYTES / 2] {
        let mut bytes = [0; HEADER];
        let read = disk.read_at(names::MARK, slot, &mut bytes).map_err(failed("read", names::MARK))?;
        let written = bytes[..read].iter().any(|byte| *byte != 0);
        if written && format::Mark::newest(&bytes[..read]).is_none() {
            findings.push(Finding::of(names::MARK, "this slot is corrupt", &follows).at(slot));
        }
    }
    Ok(findings)
}

/// Reports corruption that the server found at an earlier start and hasn't finished repairing.
pub(super) fn pending_repair(survey: &Survey) -> Option<Finding> {
    let until = survey.manifest().repair_until.filter(|_| survey.verdict != Verdict::Abstain)?;
    let what = format!(
        "corruption was found during a previous startup, so the server can't vote until a leader resends {}",
        up_to(until)
    );
    let follows =
        "run `atomix status` while the server is running to see the progress of the repair".to_owned();
    Some(Finding { file: None, offset: None, what, follows })
}

/// Returns a finding if the server sealed the directory.
pub(super) fn seal(survey: &Survey) -> Option<Finding> {
    (survey.manifest().hard_state == SEAL).then(|| Finding {
        file: None,
        offset: None,
        what: "sealed because the leader was missing entries that this server had committed".into(),
        follows:
            "don't delete this directory, because it may hold the last copy of those writes. Back up the \
             other servers first. To keep the writes, run `atomix restore` from this directory, which \
             drops any writes that only the other servers have. To discard the writes in this directory \
             instead, move it aside and start the server with an empty one"
                .into(),
    })
}

/// Returns where a torn batch starts.
pub(super) fn torn(survey: &Survey) -> Option<Place> {
    if survey.verdict != Verdict::Truncate {
        return None;
    }
    // The partly written batch either follows the last valid batch in the same segment, or is in a
    // preallocated segment that has no header yet.
    let behind = survey.scanned.tail.filter(|tail| survey.ending.remains > tail.offset);
    let behind = behind.map(|tail| (tail.segment, tail.offset));
    let (segment, offset) = behind.or(survey.ending.remains_in.first().map(|segment| (*segment, 0)))?;
    Some(Place { file: names::segment(segment), offset })
}

/// Explains why the matching row of the decision table applies.
pub(super) fn reason(survey: &Survey) -> String {
    match survey.verdict {
        Verdict::Fresh => "there is no complete manifest, no log and no snapshot".into(),
        Verdict::Serve => {
            "every batch of the log is intact, and the log is consistent with the snapshots".into()
        }
        Verdict::Truncate => {
            let place = torn(survey).map(|place| place.to_string()).unwrap_or_default();
            let batch = survey.scanned.tail.map_or(1, |tail| tail.next_batch);
            format!("{place}: batch {batch} is incomplete, and there is no sign that it was ever synced")
        }
        Verdict::Foreign | Verdict::Lost | Verdict::Abstain => {
            survey.findings.get(survey.advisory_findings).map(Finding::found).unwrap_or_default()
        }
    }
}

/// Describes what a server does when it starts with the directory.
pub(super) fn next_start(survey: &Survey) -> String {
    if let Some(seal) = seal(survey) {
        return format!("refused: {}", seal.what);
    }
    let no_vote = |until| format!("can't vote until a leader resends {}", up_to(until));
    let mut does = match survey.verdict {
        Verdict::Foreign => {
            return "refused: this version can't read the directory and will leave it unchanged".into();
        }
        Verdict::Lost => {
            return format!("refused: {}", atomix_protocol::advice::REJOIN);
        }
        Verdict::Fresh => {
            return "starts as a new server, because no write to this directory was ever acknowledged".into();
        }
        Verdict::Serve => vec!["serves everything that is here".to_owned()],
        Verdict::Truncate => {
            let place = torn(survey).map(|place| place.to_string()).unwrap_or_default();
            vec![format!("removes the torn batch, {place}"), "serves the rest".to_owned()]
        }
        Verdict::Abstain => vec!["serves the intact data, and leaves corrupt files unchanged".to_owned()],
    };
    does.extend(survey.repair_until().map(no_vote));
    if survey.is_conflicting() {
        does.push(format!(
            "discards the log and starts a new one after the snapshot that ends at {}",
            survey.usable_snapshot()
        ));
    }
    if !survey.copies.agree() {
        does.push("writes both copies of the manifest again".into());
    }
    if survey.listing.unpublished {
        does.push(format!("removes the unpublished snapshot {}", names::UNPUBLISHED));
    }
    does.join("; ")
}

/// Returns observations that are worth reporting but aren't problems.
pub(super) fn notes(survey: &Survey, segments: &[SegmentFile]) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(torn) = torn(survey) {
        notes.push(format!(
            "{torn}: a crash interrupted a write; the incomplete batch will be removed at the next startup"
        ));
    }
    if let [Copy::Whole(first, _), Copy::Whole(second, _)] = &survey.copies.0
        && first != second
    {
        notes.push(format!(
            "manifest-0 is at generation {first} and manifest-1 is at generation {second}; the newer one \
             will be used"
        ));
    }
    if survey.listing.unpublished {
        notes.push(format!(
            "{}: this snapshot was never published and will be removed at the next startup",
            names::UNPUBLISHED
        ));
    }
    let starts = matches!(survey.verdict, Verdict::Serve | Verdict::Truncate | Verdict::Abstain);
    if starts && survey.mark.is_none() && survey.scanned.tail.is_some() {
        notes.push(
            "the file `mark`, which records how far the log was synced, is missing; this can happen after a \
             crash, and the file will be recreated at the next startup"
                .into(),
        );
    }
    if starts && survey.repair_until().is_none() {
        let abandoned = segments.iter().filter(|segment| segment.part == Part::GivenUp);
        notes.extend(abandoned.map(|segment| {
            format!(
                "{}: this file is no longer part of the log and will be removed at the next startup",
                segment.file
            )
        }));
    }
    notes
}
