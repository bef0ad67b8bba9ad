//! `atomix log`, which reads the data directory of a stopped server without modifying it.

mod inspect;

use std::path::Path;

use atomix::host::files::Need;
use atomix::inspect::{Inspection, Part, Record, Report, Verdict};
use atomix::{DirectoryProblem, Error, Index};
use serde_json::json;

use crate::args::{Log, LogDirectory};
use crate::exit::{Exit, Failure, Result, failure, has_obstacle, print_report, say};
use crate::output::text::{listed_value, message};

/// Number of payload bytes that `atomix log dump` prints.
const SHOWN: usize = 16;

/// Runs `atomix log` and returns its exit code.
pub(crate) fn run(command: &Log) -> Result<u8> {
    match command {
        Log::Verify(LogDirectory { directory, json }) => {
            let report = open(directory)?.report().map_err(unreadable)?;
            print_findings(&report, *json);
            return Ok(if report.findings.is_empty() { Exit::Ok } else { Exit::DataDirectory } as u8);
        }
        Log::Inspect(LogDirectory { directory, json }) => {
            let report = open(directory)?.report().map_err(unreadable)?;
            print_report(*json, inspect::as_json(&report), inspect::as_text(&report));
        }
        Log::Dump { directory: LogDirectory { directory, json }, from, to } => {
            let mut each = |record: Record| print_record(&record, *json);
            open(directory)?.records(Index(*from), Index(*to), &mut each).map_err(unreadable)?;
        }
    }
    Ok(Exit::Ok as u8)
}

fn open(directory: &Path) -> Result<Inspection> {
    atomix::inspect::directory(directory).map_err(unreadable)
}

fn unreadable(error: Error) -> Failure {
    let problem = if let Error::DataDirectory { problem, .. } = &error { Some(*problem) } else { None };
    let advice = match problem {
        _ if has_obstacle(&error, Need::ReadDirectory) => return failure!(DataDirectory, "{error}"),
        _ if let Error::DataDirectory { path, .. } = &error
            && path.is_file() =>
        {
            &format!("if this file is a backup, check it with `atomix backup verify {}`", path.display())
        }
        Some(DirectoryProblem::InUse) => "stop its server first",
        Some(DirectoryProblem::Foreign) => "pass the directory that a server uses as its --data-dir",
        Some(DirectoryProblem::OtherVersion) => "use the version of atomix that wrote it",
        Some(DirectoryProblem::Failing) => "check the disk and the file permissions",
        _ => "check that the directory exists and that you can read it",
    };
    failure!(DataDirectory, "{error}; {advice}")
}

fn print_findings(report: &Report, is_json: bool) {
    let is_sound = report.findings.is_empty();
    if is_json {
        let mut all = inspect::as_json(report);
        let mut found = json!({ "sound": is_sound });
        let keys =
            ["row", "verdict", "next_start", "abstains", "abstains_until", "torn", "findings", "notes"];
        for key in keys {
            found[key] = all[key].take();
        }
        return say!("{}", listed_value(&format!("{found:#}")));
    }
    for finding in &report.findings {
        say!("{}", message(finding));
    }
    if is_sound {
        say!("nothing is wrong: {}", summary(report));
    }
    for note in &report.notes {
        say!("note: {}", message(note));
    }
}

fn summary(report: &Report) -> String {
    if report.verdict == Verdict::Fresh {
        return "the directory has no data yet, so a server that uses it will start as a new server".into();
    }
    let segments = report.segments.iter().filter(|segment| segment.part == Part::Log).count();
    let entries = if report.log_last.index > report.log_base.index {
        format!("entries {} to {}", report.log_base.index.next(), report.log_last.index)
    } else {
        "no entries".into()
    };
    let counted = |count, of| if count == 1 { format!("1 {of}") } else { format!("{count} {of}s") };
    format!("{entries} in {}, {}", counted(segments, "segment"), counted(report.snapshots.len(), "snapshot"))
}

fn print_record(record: &Record, is_json: bool) {
    let Record { id, kind, standing, time, length, batch, file, offset, .. } = record;
    // The payload is `None` if its checksum doesn't match.
    let payload = record.payload.as_ref().map(|payload| {
        let shown: String = payload.iter().take(SHOWN).map(|byte| format!("{byte:02x}")).collect();
        if payload.len() > SHOWN { format!("{shown}...") } else { shown }
    });
    if is_json {
        let record = json!({
            "index": id.index.0,
            "term": id.term.0,
            "kind": kind.to_string(),
            "standing": standing.to_string(),
            "time_ms": time.0,
            "length": length,
            "whole": payload.is_some(),
            "payload": payload,
            "batch": batch,
            "file": &**file,
            "offset": offset,
        });
        return say!("{record}");
    }
    let payload = payload.map_or("damaged".into(), |text| if text.is_empty() { "-".into() } else { text });
    let index = id.index;
    let term = id.term;
    let time = time.0;
    say!("{index}\t{term}\t{kind}\t{standing}\t{time}\t{length}\t{payload}\t{batch}\t{file}\t{offset}");
}
