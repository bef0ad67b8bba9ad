//! Formats the report on a data directory as text or JSON.

use atomix::Member;
use atomix::inspect::REACH_UNKNOWN;
use atomix::inspect::{Finding, ManifestCopy, Report, SegmentFile, SnapshotFile};
use serde_json::{Value, json};

use crate::operations::status::{kind_in_words, member_as_json, repair_until_as_json};
use crate::output::table::{Table, or_dash};
use crate::output::text::message;

fn generation(copy: ManifestCopy) -> Option<u64> {
    if let ManifestCopy::Whole(generation) = copy { Some(generation) } else { None }
}

pub(super) fn as_json(report: &Report) -> Value {
    let manifest =
        |copy: &ManifestCopy| json!({ "state": copy.to_string(), "generation": generation(*copy) });
    let configuration = report.configuration.as_ref().map(|configuration| {
        json!({
            "cluster": configuration.cluster.to_string(),
            "index": configuration.index.0,
            "joint": configuration.outgoing_voters.is_some(),
            "members": configuration.members.iter().map(member_as_json).collect::<Vec<_>>(),
        })
    });
    json!({
        "row": report.row,
        "verdict": report.verdict.to_string(),
        "reason": report.reason,
        "next_start": report.next_start,
        "group": report.group.0,
        "incarnation": report.identity.map(|identity| identity.incarnation.to_string()),
        "server": report.server.map(|id| id.0),
        "term": report.hard_state.term.0,
        "voted_for": report.hard_state.voted_for.map(|id| id.0),
        "configuration": configuration,
        "abstention": repair_until_as_json(report.abstention),
        "abstains": report.abstains_until.is_some(),
        "abstains_until": repair_until_as_json(report.abstains_until),
        "manifests": report.manifests.iter().map(manifest).collect::<Vec<_>>(),
        "log": { "base": report.log_base, "last": report.log_last },
        "mark": report.mark.map(|mark| json!({
            "segment": mark.segment,
            "offset": mark.offset,
            "batch": mark.batch,
            "index": mark.last.index.0,
            "term": mark.last.term.0,
        })),
        "segments": report.segments.iter().map(segment_as_json).collect::<Vec<_>>(),
        "snapshots": report.snapshots.iter().map(snapshot_as_json).collect::<Vec<_>>(),
        "torn": report.torn.as_ref().map(|place| json!({ "file": place.file, "offset": place.offset })),
        "findings": report.findings.iter().map(finding_as_json).collect::<Vec<_>>(),
        "notes": report.notes,
    })
}

fn finding_as_json(finding: &Finding) -> Value {
    json!({ "file": finding.file, "offset": finding.offset, "what": finding.what, "follows": finding.follows })
}

fn segment_as_json(segment: &SegmentFile) -> Value {
    json!({
        "file": segment.file,
        "number": segment.number,
        "part": segment.part.to_string(),
        "bytes": segment.bytes,
        "end": segment.end,
        "follows": segment.follows.map(|(number, at)| json!({ "number": number, "offset": at })),
        "first_batch": segment.batches.map(|(first, _)| first),
        "last_batch": segment.batches.map(|(_, last)| last),
        "first_index": segment.entries.map(|(first, _)| first.index.0),
        "last_index": segment.entries.map(|(_, last)| last.index.0),
    })
}

fn snapshot_as_json(SnapshotFile { file, last, bytes, state, .. }: &SnapshotFile) -> Value {
    let state = state.to_string();
    json!({ "file": file, "index": last.index, "term": last.term, "bytes": bytes, "state": state })
}

pub(super) fn as_text(report: &Report) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: String| text.push_str(&format!("{name:<14} {}\n", message(value)));
    line("row", report.row.to_owned());
    line("reason", report.reason.clone());
    line("next start", report.next_start.clone());
    let incarnation = or_dash(report.identity.map(|own| own.incarnation));
    let server = report.server.map_or_else(|| "not a member yet".into(), |id| format!("server {id}"));
    line("identity", format!("{incarnation}, {server}, group {}", report.group));
    let vote = report.hard_state.voted_for.map_or("no vote".into(), |id| format!("vote for server {id}"));
    line("term", format!("{}, {vote}", report.hard_state.term));
    if let Some(configuration) = &report.configuration {
        line("cluster", configuration.cluster.to_string());
        let member = |of: &Member| format!("{} {} {}", of.id, kind_in_words(of.kind), of.peer_address);
        let joint = if configuration.outgoing_voters.is_some() { " (a change is in progress)" } else { "" };
        let members = configuration.members.iter().map(member).collect::<Vec<_>>().join(", ");
        line("configuration", format!("at index {}{joint}: {members}", configuration.index));
    }
    if let Some(until) = report.abstains_until {
        let until = if until == REACH_UNKNOWN {
            "its whole log".into()
        } else {
            format!("the log through index {until}")
        };
        line("abstains", format!("can't vote until it has recovered {until}"));
    }
    for (number, copy) in report.manifests.iter().enumerate() {
        let generation = generation(*copy).map_or_else(String::new, |of| format!(", generation {of}"));
        line(&format!("manifest-{number}"), format!("{copy}{generation}"));
    }
    line("log", format!("entries after {}, through {} (index@term)", report.log_base, report.log_last));
    if let Some(mark) = report.mark {
        let there = format!("segment {} at {}", mark.segment, mark.offset);
        line("synced to", format!("{there}: batch {}, entry {}", mark.batch, mark.last));
    }
    text += &format!("\n{}\n", files(report));
    text.extend(report.findings.iter().map(|finding| format!("problem: {}\n", message(finding))));
    text.extend(report.notes.iter().map(|note| format!("note: {}\n", message(note))));
    text
}

fn files(report: &Report) -> Table {
    let mut files = Table::new(["file", "part", "bytes", "end", "follows", "batches", "entries"]);
    for segment in &report.segments {
        let end = or_dash(segment.number.map(|_| segment.end));
        let follows = or_dash(segment.follows.map(|(number, at)| format!("{number} at {at}")));
        let batches = or_dash(segment.batches.map(|(first, last)| format!("{first} to {last}")));
        let entries = or_dash(segment.entries.map(|(first, last)| format!("{first} to {last}")));
        files.mixed_row(&[&segment.file, &segment.part, &segment.bytes, &end, &follows, &batches, &entries]);
    }
    for SnapshotFile { file, state, bytes, last, .. } in &report.snapshots {
        let part = format!("snapshot, {state}");
        let entries = format!("through {last}");
        files.mixed_row(&[file, &part, bytes, &"-", &"-", &"-", &entries]);
    }
    files
}
