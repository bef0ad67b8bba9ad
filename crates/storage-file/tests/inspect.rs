//! Tests directory inspection for every row of the recovery decision table. The report must match what a real
//! startup would decide, and inspection must not modify anything.

use crate::support::workload::{
    SEGMENT, Step, after, append, entries, id, identify, index, log, repair_until, replace, run, term,
};
use crate::support::{CrashDisk, Fate, Image, open};
use atomix_protocol::{Entry, Index};
use atomix_storage::{Recovered, StorageError};
use atomix_storage_file::inspect::{Inspection, Part, Record, RecordKind, RecordState, Report, Verdict};

const ALL: u64 = u64::MAX;

fn written(steps: &[Step]) -> Image {
    after(Image::default(), steps).image()
}

/// A log and two snapshots.
fn with_snapshots() -> Vec<Step> {
    let mut steps = log();
    steps.extend([Step::Publish(id(term(1), index(3))), Step::Publish(id(term(2), index(8)))]);
    steps
}

/// Inspects a whole directory, and checks that nothing has changed.
fn look(image: &Image, text: &str) -> Result<(Report, Vec<Record>), StorageError> {
    let disk = CrashDisk::new(image.clone());
    let mut inspection = Inspection::of(Box::new(disk.clone()))?;
    let report = inspection.report()?;
    let mut records = Vec::new();
    inspection.records(index(0), index(ALL), &mut |record| records.push(record))?;
    assert!(disk.operations().is_empty(), "{text}: {:?}", disk.operations());
    Ok((report, records))
}

/// Inspects a directory, then starts with it. The report must match what happens.
fn check(image: &Image, text: &str) -> Report {
    let seen = look(image, text);
    let started = open(&CrashDisk::new(image.clone()), SEGMENT);
    let (report, records) = match (seen, &started) {
        (Ok(seen), _) => seen,
        (Err(error), Err(other)) if error == *other => panic!("{text}: {error}"),
        (Err(error), _) => {
            panic!("{text}: {error}, but a start is {:?}", started.map(|found| found.recovered))
        }
    };
    let found = match started {
        Ok(found) => found,
        Err(error) => {
            let wanted = match error {
                StorageError::Corrupt(_) => Verdict::Lost,
                StorageError::OtherVersion(_) => Verdict::Foreign,
                error => panic!("{text}: {error}"),
            };
            assert_eq!(report.verdict, wanted, "{text}: {error}");
            assert!(
                !report.findings.is_empty() && report.next_start.starts_with("refused"),
                "{text}: {report:?}"
            );
            assert!(records.iter().all(|record| record.standing == RecordState::NotServed), "{text}");
            return report;
        }
    };
    let Recovered { identity, hard_state, configuration, abstention, snapshot, damage } = found.recovered;
    assert_eq!((report.identity, report.hard_state), (identity, hard_state), "{text}");
    assert_eq!((&report.configuration, report.abstains_until), (&configuration, abstention), "{text}");
    assert!(damage.len() <= report.findings.len(), "{text}: {damage:?}");
    for (finding, damage) in report.findings.iter().zip(&damage) {
        // The status of the running server reports the missing vote and the progress, so the recovered corruption
        // lacks this part.
        let reported = finding.to_string();
        let rest = reported
            .strip_prefix(damage.as_str())
            .unwrap_or_else(|| panic!("{text}: {reported}, not {damage}"));
        assert!(
            rest.is_empty() || rest.starts_with("; the server can't vote until "),
            "{text}: {reported}, not {damage}"
        );
    }
    let after = snapshot.map_or(index(0), |meta| meta.last.index);
    let served: Vec<Entry> = records
        .iter()
        .filter(|record| record.standing == RecordState::Served && record.id.index > after)
        .filter_map(|record| match record.kind {
            RecordKind::Entry(kind) => {
                let payload = record.payload.clone().expect("served records are valid");
                Some(Entry { id: record.id, time: record.time, kind, payload })
            }
            _ => None,
        })
        .collect();
    assert_eq!(served, found.entries, "{text}: the records marked as served differ from the served entries");
    assert!(found.entries.last().is_none_or(|last| last.id == report.log_last), "{text}: {report:?}");
    assert_eq!(report.torn.is_some(), report.verdict == Verdict::Truncate, "{text}");
    report
}

#[track_caller]
fn row(image: &Image, name: &str, words: &[&str]) -> Report {
    let report = check(image, name);
    assert_eq!(report.row, name, "{report:#?}");
    assert!(!report.reason.is_empty() && !report.next_start.is_empty(), "{report:#?}");
    let findings: String = report.findings.iter().map(|finding| format!("{finding}\n")).collect();
    let all = format!("{}\n{}\n{findings}{}", report.reason, report.next_start, report.notes.join("\n"));
    for word in words {
        assert!(all.contains(word), "{name}: `{word}` is not in\n{all}");
    }
    report
}

fn flipped(image: &Image, name: &str, at: usize) -> Image {
    let mut damaged = image.clone();
    damaged.file_mut(name)[at] ^= 1;
    damaged
}

fn without(image: &Image, gone: &[&str]) -> Image {
    let mut damaged = image.clone();
    gone.iter().for_each(|name| damaged.remove(name));
    damaged
}

#[test]
fn row_clean() {
    let report = row(&written(&with_snapshots()), "clean", &["serves everything that is here"]);
    assert_eq!((report.findings.len(), report.notes.len()), (0, 0), "{report:#?}");
    assert_eq!(report.log_last, id(term(2), index(10)));
    let log: Vec<_> = report.segments.iter().filter(|segment| segment.part == Part::Log).collect();
    assert!(log.len() > 2, "{report:#?}");
    assert_eq!(log[0].entries, Some((id(term(1), index(1)), id(term(1), index(4)))), "{report:#?}");
    for (before, behind) in log.iter().zip(&log[1..]) {
        assert_eq!(behind.follows, Some((before.number.unwrap(), before.end)), "{report:#?}");
    }
    assert_eq!((log[0].follows, report.snapshots.len()), (None, 2));
    assert!(report.segments.iter().any(|segment| segment.part == Part::Reserve), "{report:#?}");
}

#[test]
fn row_fresh() {
    let report = row(&Image::default(), "fresh", &["no write to this directory was ever acknowledged"]);
    assert_eq!((report.verdict, report.findings.len()), (Verdict::Fresh, 0));
}

#[test]
fn row_another_format() {
    let image = written(&with_snapshots());
    let segment = image.named("log-").remove(0);
    for name in [segment, image.named("snapshot-").remove(1), "manifest-1".to_owned()] {
        let mut newer = image.clone();
        let header = newer.file_mut(&name);
        header[8] = 9;
        let crc = crc32c::crc32c(&header[..60]);
        header[60..64].copy_from_slice(&crc.to_le_bytes());
        row(&newer, "another format", &[&name, "another version", "refused"]);
    }
}

#[test]
fn row_no_manifest() {
    let image = without(&written(&log()), &["manifest-0", "manifest-1"]);
    row(&image, "no manifest", &["identity, term and vote are lost", "may be the last copy"]);
}

#[test]
fn row_identity_lost() {
    let image = flipped(&flipped(&written(&log()), "manifest-0", 70), "manifest-1", 70);
    let report = row(&image, "identity lost", &["identity, term and vote are lost", "may be the last copy"]);
    assert_eq!(report.manifests.map(|copy| copy.to_string()), ["damaged", "damaged"]);
}

#[test]
fn row_torn() {
    let image = without(&written(&log()), &["mark"]);
    let name = image.named("log-").pop().unwrap();
    let report = row(
        &flipped(&image, &name, image.used(&name) - 1),
        "torn",
        &[&name, "removes the torn batch", "a crash interrupted a write"],
    );
    assert_eq!(
        (report.findings.len(), report.log_last.index),
        (0, index(9)),
        "a torn batch is not corruption: {report:#?}"
    );
    assert_eq!(report.torn.unwrap().file, name);
}

#[test]
fn row_a_later_record() {
    let image = without(&written(&log()), &["mark"]);
    // The last segment has two batches.
    let name = image.named("log-").pop().unwrap();
    let words = format!("but {name} at ");
    let report = row(
        &flipped(&image, &name, 100),
        "a later record",
        &[&name, " at 64: batch 3 is corrupt", &words, "batch 4"],
    );
    assert_eq!((report.log_last.index, report.abstains_until), (index(6), Some(index(10))));
}

/// With two causes at once, the reason must be the one that gives the row its name.
#[test]
fn the_reason_is_that_of_the_row() {
    let mut steps = with_snapshots();
    steps.push(Step::Compact(index(8)));
    let image = without(&written(&steps), &["manifest-0"]);
    let snapshots = image.named("snapshot-");
    let name = image.named("log-").pop().unwrap();
    let damaged = flipped(&without(&image, &[&snapshots[0], &snapshots[1]]), &name, image.used(&name) - 1);
    let report = row(&damaged, "a synced batch", &["manifest-0: is missing", "the entries between 0@0 and"]);
    assert!(
        report.reason.starts_with(&name) && report.reason.contains("the log was synced up to"),
        "{report:#?}"
    );
}

#[test]
fn row_a_synced_batch() {
    let image = written(&log());
    let name = image.named("log-").pop().unwrap();
    let damaged = flipped(&image, &name, image.used(&name) - 1);
    let report =
        row(&damaged, "a synced batch", &[&name, " at ", "the log was synced up to", "up to index 10"]);
    assert_eq!((report.log_last.index, report.abstains_until), (index(9), Some(index(10))));
}

#[test]
fn row_a_missing_segment() {
    let image = without(&written(&log()), &["mark"]);
    let name = image.named("log-").pop().unwrap();
    row(
        &without(&image, &[&name]),
        "a missing segment",
        &[&name, "is missing or has lost its header", "can't vote until"],
    );
    row(&flipped(&image, &name, 3), "a missing segment", &[&name, "has lost its header"]);
}

#[test]
fn row_a_lost_snapshot() {
    let mut steps = log();
    steps.extend([Step::Publish(id(term(1), index(3))), Step::Publish(id(term(5), index(20)))]);
    let image = written(&steps);
    let name = image.named("snapshot-").pop().unwrap();
    row(
        &without(&image, &[&name]),
        "a lost snapshot",
        &[&name, "is missing", "the log ends with 10@2", "up to index 20"],
    );
    row(&flipped(&image, &name, 70), "a lost snapshot", &[&name, "is corrupt", "up to index 20"]);
}

#[test]
fn row_a_gap() {
    let mut steps = with_snapshots();
    steps.push(Step::Compact(index(8)));
    let image = written(&steps);
    let snapshots = image.named("snapshot-");
    assert!(image.named("log-")[0] != written(&log()).named("log-")[0], "nothing was compacted");
    let damaged = flipped(&without(&image, &[&snapshots[0]]), &snapshots[1], 70);
    let report = row(&damaged, "a gap", &[&snapshots[1], "the entries between 0@0 and", "up to index 10"]);
    assert!(report.segments.iter().any(|segment| segment.part == Part::GivenUp), "{report:#?}");
}

/// Corruption of a file that a start does not need is found too. The row follows from the files that it needs.
#[test]
fn damage_is_found_in_files_that_a_start_does_not_need() {
    let image = written(&with_snapshots());
    let snapshots = image.named("snapshot-");
    row(&flipped(&image, &snapshots[0], 70), "clean", &[&snapshots[0], "is corrupt", "nothing is lost"]);
    row(
        &flipped(&image, &snapshots[1], 70),
        "clean",
        &[&snapshots[1], "the newest valid snapshot ends at 3@1"],
    );
    row(&flipped(&image, "manifest-1", 70), "clean", &["manifest-1: is corrupt", "other copy is intact"]);
    row(&without(&image, &["manifest-0"]), "clean", &["manifest-0: is missing", "other copy is intact"]);
    row(&flipped(&image, "mark", 20), "clean", &["mark at 0: this slot is corrupt", "will be used instead"]);
    row(&flipped(&image, "mark", 540), "clean", &["mark at 512: this slot is corrupt"]);
    for damaged in [flipped(&image, &snapshots[0], 70), flipped(&image, "mark", 20)] {
        assert_eq!(check(&damaged, "one thing").findings.len(), 1);
    }
    let first = &image.named("log-")[0];
    row(
        &flipped(&image, first, 100),
        "clean",
        &[first, " at 64: batch 1 is corrupt", "a snapshot covers this batch"],
    );
    let lost = row(&without(&image, &["mark"]), "clean", &["the file `mark`"]);
    assert_eq!(lost.findings.len(), 0, "a crash can take the mark");
    let mut steps = log();
    steps.push(repair_until(Some(index(99))));
    let repairing =
        row(&written(&steps), "clean", &["can't vote until", "up to index 99", "a previous startup"]);
    assert_eq!((repairing.findings.len(), repairing.verdict), (1, Verdict::Serve));
}

/// Corrupts one byte at each place in turn, in a directory with snapshots and one without, with the mark and
/// without it.
#[test]
fn flipped_bytes() {
    let mut rows = std::collections::BTreeMap::new();
    for (steps, mark) in [(log(), true), (with_snapshots(), true), (with_snapshots(), false), (log(), false)]
    {
        let image = written(&steps);
        let image = if mark { image } else { without(&image, &["mark"]) };
        for name in image.names() {
            // Bytes that are never read, or never written.
            let unused = |at: &usize| {
                ["spare.seg", "reserve.seg"].contains(&&*name) || name == "mark" && at % 512 >= 64
            };
            for at in (0..image.used(&name)).step_by(7).filter(|at| !unused(at)) {
                let report = check(&flipped(&image, &name, at), &format!("{name} at {at}"));
                let covered = report.findings.iter().any(|finding| finding.file.as_deref() == Some(&name))
                    || report.row == "torn";
                // Zeros that align records belong to no record.
                *rows.entry((report.row, covered)).or_insert(0) += 1;
            }
            check(&without(&image, &[&name]), &format!("{name} lost"));
        }
    }
    let unreported: usize = rows.iter().filter(|((_, covered), _)| !covered).map(|(_, count)| count).sum();
    let all: usize = rows.values().sum();
    assert!(all > 1_500 && unreported * 50 < all, "{rows:?}");
    for row in ["clean", "torn", "a later record", "a synced batch"] {
        assert!(rows.contains_key(&(row, true)), "{row} was never met: {rows:?}");
    }
}

/// The traces of a crash are not corruption.
#[test]
fn the_remains_of_a_crash_are_no_damage() {
    let disk = CrashDisk::new(Image::default());
    let mut opened = open(&disk, SEGMENT).unwrap();
    with_snapshots().iter().for_each(|step| run(&mut opened.storage, step).unwrap());
    let (mut torn, mut all) = (0, 0);
    for prefix in 0..=disk.operations().len() {
        for fate in
            [Fate::Kept, Fate::Dropped, Fate::FirstSectors(1), Fate::FirstBytes(100), Fate::Sectors(2)]
        {
            let image = disk.crash(prefix, |_| fate);
            let text = format!("{fate:?} of what was not synced of {prefix} operations");
            let report = check(&image, &text);
            torn += usize::from(report.verdict == Verdict::Truncate);
            all += 1;
            let damage: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
            // The one exception is a copy of the manifest that was being written.
            assert!(damage.iter().all(|words| words.starts_with("manifest-")), "{text}: {damage:?}");
        }
    }
    assert!(torn >= 5 && all > 200, "{torn} of {all}");
}

/// An older manifest does not know a later truncation. Then the entries that were already returned decide,
/// both at a start and here.
#[test]
fn an_older_manifest() {
    let before = written(&[identify(), append(entries(1, 1..=6, 10))]);
    let mut image = written(&[
        identify(),
        append(entries(1, 1..=6, 10)),
        replace(id(term(1), index(3)), entries(2, 4..=5, 10)),
    ]);
    for name in ["manifest-0", "manifest-1"] {
        *image.file_mut(name) = before.file(name).to_vec();
    }
    let report = check(&image, "an older manifest");
    assert_eq!((report.verdict, report.log_last), (Verdict::Abstain, id(term(1), index(6))), "{report:#?}");
}

#[test]
fn records_and_their_state() {
    let image = written(&log());
    let state = |image: &Image, wanted: Index| -> Vec<(u64, RecordState)> {
        let (_, records) = look(image, "records").unwrap();
        let entries = records.iter().filter(|record| matches!(record.kind, RecordKind::Entry(_)));
        let wanted = entries.filter(|record| record.id.index == wanted);
        wanted.map(|record| (record.id.term.0, record.standing)).collect()
    };
    assert_eq!(state(&image, index(4)), [(1, RecordState::Replaced), (2, RecordState::Served)]);
    let (_, records) = look(&image, "records").unwrap();
    let kinds: Vec<String> = records.iter().map(|record| record.kind.to_string()).collect();
    assert_eq!(kinds.iter().filter(|kind| *kind == "truncate-after").count(), 1);
    assert_eq!(kinds.iter().filter(|kind| *kind == "trailer").count(), 4, "one for each batch: {kinds:?}");
    assert_eq!(kinds.iter().filter(|kind| *kind == "no-op").count(), 1);
    // Records behind corruption are found too, and are marked as not served.
    let first = &image.named("log-")[0];
    let damaged = flipped(&image, first, 64 + 64 + 3);
    assert_eq!(state(&damaged, index(1)), [(1, RecordState::NotServed)]);
    let (_, records) = look(&damaged, "records").unwrap();
    let whole: Vec<bool> = records.iter().map(|record| record.payload.is_some()).collect();
    assert!(!whole[0] && whole[1..].iter().all(|whole| *whole), "{records:?}");
    let headerless = flipped(&image, first, 64 + 3);
    assert_eq!(state(&headerless, index(1)), []);
    assert_eq!(state(&headerless, index(10)), [(2, RecordState::NotServed)]);
    // An entry was truncated, and the same one was written again.
    let twice = written(&[
        identify(),
        append(entries(1, 1..=4, 10)),
        replace(id(term(1), index(2)), entries(1, 3..=4, 10)),
    ]);
    assert_eq!(state(&twice, index(4)), [(1, RecordState::Replaced), (1, RecordState::Served)]);
    let torn = without(&image, &["mark"]);
    let last = torn.named("log-").pop().unwrap();
    let torn = flipped(&torn, &last, torn.used(&last) - 1);
    assert_eq!(state(&torn, index(10)), [(2, RecordState::Torn)]);
}

#[test]
fn a_range_of_records() {
    let disk = CrashDisk::new(written(&log()));
    let mut inspection = Inspection::of(Box::new(disk)).unwrap();
    let mut seen = Vec::new();
    inspection.records(index(5), index(6), &mut |record| seen.push(record.id.index.0)).unwrap();
    // The trailer of a batch names its last entry.
    assert_eq!(seen, [5, 6, 6]);
}
