//! Formatting of the messages with which a simulation fails.

use std::fmt::Write;

use super::Case;
use crate::{Line, Run, Source};

/// The number of lines at the end of the timeline that a report shows.
const LAST_LINES: usize = 16;
/// The number of lines of context that a report shows before and after each fault.
const AROUND_FAULT: usize = 2;
/// A report shows context around its faults only if there are at most this many.
const FEW_FAULTS: usize = 4;

/// Formats the report for a failed run. `drawn` is the number of random faults that the run had before
/// shrinking.
pub(super) fn failure(run: &Run, case: &Case, drawn: u32, replay: &str) -> String {
    let faults = match case.faults.as_ref().map(Vec::len) {
        _ if drawn == 0 => String::new(),
        Some(0) => ", even without its random faults".into(),
        Some(kept) => format!(", with {kept} of its {drawn} faults"),
        None => format!(", after {drawn} faults"),
    };
    format!("seed {} fails{faults}:\n{}replay: {replay}", run.seed, short(&run.timeline))
}

/// Formats an abridged timeline that has all faults and the last few lines, but none of Atomix's own log
/// events.
fn short(timeline: &[Line]) -> String {
    let lines: Vec<&Line> = timeline.iter().filter(|line| line.source != Source::Library).collect();
    let faults: Vec<usize> = (0..lines.len()).filter(|at| lines[*at].source == Source::Fault).collect();
    let around = if faults.len() <= FEW_FAULTS { AROUND_FAULT } else { 0 };
    let mut text = String::new();
    let mut next = 0;
    for (at, line) in lines.iter().enumerate() {
        if lines.len() - at <= LAST_LINES || faults.iter().any(|fault| fault.abs_diff(at) <= around) {
            let gap = if at > next { "    ...\n" } else { "" };
            let _ = writeln!(text, "{gap}{line}");
            next = at + 1;
        }
    }
    text
}

/// Checks that two runs of the same seed are identical. If they aren't, the error describes where they
/// diverge.
pub(super) fn compare(first: &Run, second: &Run) -> Result<(), String> {
    if first == second {
        return Ok(());
    }
    let same = first.timeline.iter().zip(&second.timeline).take_while(|(one, other)| one == other).count();
    let next = |run: &Run| run.timeline.get(same).map_or("(the run ends)".into(), ToString::to_string);
    let last: String =
        first.timeline[same.saturating_sub(3)..same].iter().map(|line| format!("{line}\n")).collect();
    Err(format!(
        "two runs of seed {} behaved differently, so a failure may not be reproducible. Check whether \
         the program depends on threads, files, its process ID or memory addresses.\nThe last lines that \
         both runs share:\n{last}The runs diverge at or before these lines:\n{}\n{}",
        first.seed,
        next(first),
        next(second)
    ))
}
