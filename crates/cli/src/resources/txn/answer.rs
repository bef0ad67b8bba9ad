//! Prints the results of a transaction as text or JSON.

use atomix_http::transactions::{Place, Report};

use crate::exit::say;
use crate::output::text::field;

pub(super) fn print(report: &Report, is_json: bool) {
    if is_json {
        return say!("{}", field(&report.to_json(), true));
    }
    for (list, answers) in [("read", &report.reads), ("then", &report.effects)] {
        for (position, answer) in answers.iter().enumerate() {
            for row in answer.rows() {
                // Skip the `_text` fields, which repeat a number as a string for JSON parsers.
                let columns = row.iter().filter(|(name, _)| !name.ends_with("_text"));
                let fields = Vec::from_iter(columns.map(|(_, value)| field(value, false)));
                say!("{list}[{position}]\t{}", fields.join("\t"));
            }
        }
    }
    if let Some(version) = report.version {
        say!("version\t{version}");
    }
}

/// Returns the line of JSON that reports an unmet condition.
pub(super) fn unmet(place: &Place) -> String {
    format!("{{\"done\":false,\"unmet\":\"{}\"}}\n", place.name)
}
