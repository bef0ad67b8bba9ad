//! Keys and values on the command line and in the output.

use atomix::resource::encoding::Any;
use atomix::resource::text::{escape_controls, shortened};
use clap::error::ErrorKind;
use std::fmt::Display;

/// Characters that a long message keeps of its beginning.
const MESSAGE_HEAD: usize = 1_500;
/// Characters that a long message keeps of its end, which has the remedy.
const MESSAGE_TAIL: usize = 500;

/// Characters of a key or value that a message shows.
const SHOWN: usize = 100;

/// Returns the beginning of a key or value, for a message.
pub(crate) fn excerpt(text: &str) -> String {
    shortened(text, SHOWN, 0)
}

/// Formats a message: one line of bounded length, without control characters.
pub(crate) fn message(words: impl Display) -> String {
    shortened(words, MESSAGE_HEAD, MESSAGE_TAIL)
}

/// Returns whether the argument parser may print its own message. It repeats a wrong argument, however long
/// or odd.
pub(crate) fn is_plain(error: &clap::Error) -> bool {
    let text = error.to_string();
    let is_help = !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
    is_help || text.len() <= MESSAGE_HEAD && listed_value(&text) == text
}

/// Formats a path, key or name for a list. It stays in its line and its column, and can't control a terminal.
/// JSON stays JSON.
pub(crate) fn name(text: &str) -> String {
    escape_controls(text, &[])
}

/// Formats a value for a list: as [`name`], but line breaks stay.
pub(crate) fn listed_value(text: &str) -> String {
    escape_controls(text, &['\n'])
}

/// A JSON object with a program's data. A `serde_json::Value` would round integers of more than 64 bits.
#[derive(serde::Serialize)]
pub(crate) struct WithData<T> {
    #[serde(flatten)]
    pub(crate) fields: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<atomix_http::json::Data>,
}

/// Formats a key or value: text as it is, all else as JSON.
pub(crate) fn shown(value: &Any, is_json: bool) -> String {
    match value {
        Any::Text(text) if !is_json => text.clone(),
        value => value.to_string(),
    }
}

/// Returns the data of another client, or a text that says why it does not decode.
pub(crate) fn or_unreadable(data: Result<Any, impl Display>) -> Any {
    data.unwrap_or_else(|error| Any::Text(format!("unreadable: {error}")))
}

/// Formats a key or value as a field of a line.
pub(crate) fn field(value: &Any, is_json: bool) -> String {
    if is_json { name(&shown(value, true)) } else { escape(&shown(value, false)) }
}

/// Formats a change of a set, a value or a queue as a line: a JSON object, or the kind, a tab and the value.
/// `--json` has always printed the columns, so only `--output json` gives the object.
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
