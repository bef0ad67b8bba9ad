//! Reads and parses a transaction's JSON, and suggests fixes for common mistakes.

use std::path::Path;

use atomix::resource::encoding::Any;
use serde_json::error::Category;

use atomix::json::{restore_integers, too_long_integer};

use crate::exit::{Result, bail, failure};
use crate::output::text::excerpt;
use crate::resources::tasks::input as text_file;
use crate::resources::values::JSON_BYTES;

/// Reads JSON from the argument, a file or standard input.
pub(super) fn read(argument: Option<&str>, file: Option<&Path>) -> Result<Any> {
    match argument {
        Some(text) if text != "-" && !text.contains('{') && Path::new(text).is_file() => {
            bail!(Usage, "the argument is the name of a file, not JSON: write --file {}", excerpt(text))
        }
        Some(text) if text != "-" => parse(text),
        _ => parse(&text_file::read(file.unwrap_or(Path::new("-")))?),
    }
}

pub(super) fn parse(text: &str) -> Result<Any> {
    // An argument such as `"$(cat file)"` can start with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    if text.len() > JSON_BYTES {
        let size = text.len();
        bail!(
            "not done: the transaction is too large; its JSON is {size} bytes, but the limit is \
             {JSON_BYTES}. Split it into smaller transactions"
        );
    }
    if text.trim().is_empty() {
        bail!(
            Usage,
            "the transaction is empty: pass its JSON as the argument, with --file, or on standard input"
        );
    }
    let mut json = serde_json::from_str(text)
        .map_err(|error| failure!(Usage, "the transaction is not JSON: {error}; {}", remedy(text, &error)))?;
    // Reject integers that are too large, which the parser would silently round.
    if let Some(integer) = too_long_integer(text) {
        let line = 1 + text[..integer.as_ptr().addr() - text.as_ptr().addr()].matches('\n').count();
        let integer = excerpt(integer);
        bail!(
            Usage,
            "the integer {integer} on line {line} doesn't fit in 128 bits: write it as a string, as in \
             \"{integer}\""
        );
    }
    restore_integers(&mut json, text);
    Ok(json)
}

/// Suggests a fix for a syntax error, based on its most likely cause.
///
/// `serde_json` keeps its error codes private, so the cause has to be read from the message.
fn remedy(text: &str, error: &serde_json::Error) -> &'static str {
    let line = text.split('\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    // The error's column is measured in bytes, so it may be in the middle of a character.
    let found = line[line.floor_char_boundary(error.column().saturating_sub(1))..].chars().next();
    let cause = error.to_string();
    match found {
        _ if error.classify() == Category::Eof => {
            "the input is incomplete; check for an unclosed quote, bracket or brace"
        }
        _ if cause.starts_with("trailing comma") => "remove the comma before this bracket",
        _ if cause.starts_with("invalid escape") => r"write a backslash in a string as \\",
        _ if cause.starts_with("control character") => {
            r"close the quote, or write a line break as \n and a tab as \t"
        }
        _ if cause.contains("number") => "write a number as in 1234.5, or use a string",
        _ if cause.starts_with("recursion") => "nest the value less deeply",
        Some('`') => "remove the lines with backticks around the JSON",
        Some('N' | 'I') if line.contains("NaN") || line.contains("Infinity") => {
            "JSON only supports finite numbers: use a string or null"
        }
        Some('/' | '#') => "JSON has no comments: remove this one",
        Some('\'' | '‘' | '’' | '“' | '”' | '„') => {
            "field names and strings need plain double quotes, as in \"ada\""
        }
        Some(space) if space.is_whitespace() && !space.is_ascii() => {
            "replace this non-ASCII space with a plain one"
        }
        _ if cause.starts_with("trailing characters") => {
            "pass only one transaction at a time, and remove any text after it"
        }
        _ if cause.starts_with("expected `,`") => "a comma or a bracket is missing before this position",
        _ if !text.contains('"') => {
            "field names and strings need double quotes; in a shell, put single quotes around the JSON"
        }
        _ => "field names and strings need double quotes, as in {\"key\": \"ada\"}",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    #[test]
    fn a_syntax_error_names_its_place_and_a_remedy() {
        for (text, words) in [
            (" \r\n", "is empty"),
            ("{\"if\": [", "is incomplete"),
            ("{\"if\": [],\r\n}", "line 2 column 1; remove the comma"),
            ("{\n// why\n\"if\": []}", "no comments"),
            ("{'if': []}", "plain double quotes"),
            ("{“if”: []}", "plain double quotes"),
            ("{\u{a0}\"if\": []}", "non-ASCII space"),
            ("```json\n{}\n```", "backticks"),
            ("{\"a\": NaN}", "finite numbers"),
            ("{if: []}", "in a shell"),
            ("{\"a\": True}", "double quotes"),
            ("{\"a\": 1 \"b\": 2}", "a comma"),
            ("{\"a\": \"C:\\data\"}", "backslash"),
            ("{\"a\": \"b\nc\"}", "line break"),
            ("{\"a\": 007}", "write a number"),
            ("{\"a\": 1e999}", "write a number"),
            ("{}\n{}", "one transaction"),
            ("{\"a\":\n340282366920938463463374607431768211456}", "on line 2 doesn't fit in 128 bits"),
        ] {
            let failure = parse(text).unwrap_err();
            assert!(failure.exit == Exit::Usage && failure.message.contains(words), "{text}: {failure}");
        }
    }
}
