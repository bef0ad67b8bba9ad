//! Formats numbers and Markdown tables for benchmark reports.

use std::time::Duration;

use harness::task::Result;

use super::rounds::summary;

/// Parses the length of a measurement.
pub(crate) fn seconds(text: &str) -> Result<Duration> {
    match text.parse()? {
        seconds @ 0.01..=3_600.0 => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("must be between 0.01 and 3600".into()),
    }
}

/// Formats an integer with commas between its thousands.
pub(crate) fn integer(value: usize) -> String {
    if value < 1_000 { value.to_string() } else { format!("{},{:03}", integer(value / 1_000), value % 1_000) }
}

/// Formats a figure with about three significant digits, or as an integer if it has more.
pub(crate) fn figure(value: f64) -> String {
    match value {
        100.0.. => integer(value.round() as usize),
        10.0.. => format!("{value:.1}"),
        1.0.. => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// Formats the median of rounds. If there are several, their least and greatest figure follow.
pub(crate) fn cell(rounds: &[f64]) -> String {
    match (rounds.len(), summary(rounds).map(figure)) {
        (0, _) => "–".into(),
        (1, [only, ..]) => only,
        (_, [median, least, most]) => format!("{median} ({least}–{most})"),
    }
}

/// Returns a Markdown table.
pub(crate) fn table(head: &[String], rows: &[Vec<String>]) -> String {
    let body: Vec<String> = rows.iter().map(|cells| format!("| {} |\n", cells.join(" | "))).collect();
    format!("| {} |\n|{}\n{}", head.join(" | "), "---|".repeat(head.len()), body.concat())
}
