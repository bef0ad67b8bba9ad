//! Prints a long listing in constant memory, without a system call for each line.

use crate::exit::{Result, try_write};
use crate::output::terminal;
use crate::output::text::{listed_value, name};

/// The amount of text that is collected for one write.
const WRITE_BYTES: usize = 64 << 10;

/// Prints the lines that `next` returns, until it returns `None` or the reader closes the pipe.
pub(crate) async fn print(mut next: impl AsyncFnMut() -> Result<Option<String>>) -> Result {
    let mut text = String::new();
    while let Some(line) = next().await? {
        text.extend([&line, "\n"]);
        if text.len() >= WRITE_BYTES && !try_write(std::mem::take(&mut text).as_bytes())? {
            return Ok(());
        }
    }
    try_write(text.as_bytes()).map(drop)
}

/// Formats a key and its value as one line of a listing.
pub(crate) fn pair(key: &str, value: &str, json: bool) -> String {
    let key = name(key);
    // On a terminal, a newline in a value could pass for the start of another entry.
    let value = if terminal::is_stdout() { name(value) } else { listed_value(value) };
    if json { format!(r#"{{"key":{key},"value":{value}}}"#) } else { format!("{key}\t{value}") }
}

/// Formats one of several values that are printed on separate lines. Only a terminal gets it escaped.
pub(crate) fn value(text: String) -> String {
    if terminal::is_stdout() { name(&text) } else { text }
}
