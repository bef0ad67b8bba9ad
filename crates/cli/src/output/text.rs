//! Formats keys, values and messages for output, escaping characters that could break a line or control a
//! terminal.

use atomix::resource::encoding::Any;
use atomix::resource::text::{escape_controls, shortened};
use clap::error::ErrorKind;
use std::fmt::Display;

use super::terminal::{self, escape_invisible};

/// How many characters to keep from the start of a long message.
const MESSAGE_HEAD: usize = 1_500;
/// How many characters to keep from the end of a long message, which is where the advice is.
const MESSAGE_TAIL: usize = 500;

/// How many characters of a key or value to show in a message.
const SHOWN: usize = 100;

/// Shortens a key or value so that it can be quoted in a message.
pub(crate) fn excerpt(text: &str) -> String {
    shortened(text, SHOWN, 0)
}

/// Formats a message as a single line, shortening it if necessary and escaping control characters.
pub(crate) fn message(words: impl Display) -> String {
    escape_invisible(&shortened(words, MESSAGE_HEAD, MESSAGE_TAIL))
}

/// Returns whether clap's message is safe to print as it is. Clap quotes an invalid argument in full, even if
/// the argument is very long or contains control characters.
pub(crate) fn is_plain(error: &clap::Error) -> bool {
    let text = error.to_string();
    let is_help = !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
    is_help || text.len() <= MESSAGE_HEAD && escape_invisible(&listed_value(&text)) == text
}

/// Escapes the control characters in a path, key or name, so that it can't break a line or column or control
/// the terminal. Single-line JSON remains valid after escaping.
pub(crate) fn name(text: &str) -> String {
    let escaped = escape_controls(text, &[]);
    // Writing to the terminal would escape these too, but a table has to know the final width.
    if terminal::is_stdout() { escape_invisible(&escaped) } else { escaped }
}

/// Escapes all control characters except newlines.
pub(crate) fn listed_value(text: &str) -> String {
    escape_controls(text, &['\n'])
}

/// A JSON object that includes an application's data. The data isn't stored as a `serde_json::Value`, because
/// that would round integers of more than 64 bits.
#[derive(serde::Serialize)]
pub(crate) struct WithData<T> {
    #[serde(flatten)]
    pub(crate) fields: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<atomix_http::json::Data>,
}

/// Formats a key or value as JSON, except that a string is returned as plain text unless `is_json` is set.
pub(crate) fn shown(value: &Any, is_json: bool) -> String {
    match value {
        Any::Text(text) if !is_json => text.clone(),
        value => value.to_string(),
    }
}

/// Returns another client's decoded data, or a string that explains why the data couldn't be decoded.
pub(crate) fn or_unreadable(data: Result<Any, impl Display>) -> Any {
    data.unwrap_or_else(|error| Any::Text(format!("unreadable: {error}")))
}

/// Formats and escapes a key or value for use as one field of a tab-separated line.
pub(crate) fn field(value: &Any, is_json: bool) -> String {
    if is_json { name(&shown(value, true)) } else { escape(&shown(value, false)) }
}

/// Formats a change to a set, value or queue as one line. The line is a JSON object if `is_object` is set,
/// and otherwise contains the type of change, a tab and the value.
///
/// Only `--output json` selects the object. `--json` keeps the tab-separated format for backward
/// compatibility.
pub(crate) fn change_line(kind: &str, value: Option<&Any>, is_json: bool, is_object: bool) -> String {
    match value {
        Some(value) if is_object => format!(r#"{{"kind":"{kind}","value":{}}}"#, field(value, true)),
        None if is_object => format!(r#"{{"kind":"{kind}"}}"#),
        Some(value) => format!("{kind}\t{}", field(value, is_json)),
        None => kind.into(),
    }
}

/// Escapes control characters and backslashes.
pub(crate) fn escape(text: &str) -> String {
    name(&text.replace('\\', r"\\"))
}
