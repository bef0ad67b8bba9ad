//! Formatting of untrusted strings for use in errors, logs and lists.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use core::fmt::{self, Display, Write};

/// The number of characters that [`brief`] keeps from the start of a long string.
const HEAD: usize = 500;
/// The number of characters that [`brief`] keeps from the end of a long string, where many messages state
/// their cause.
const TAIL: usize = 200;

/// Formats a value as a single line for an error or log message, escaping any control characters.
///
/// If the result would be long, its middle is omitted without ever being buffered.
///
/// ```
/// use atomix_protocol::text::brief;
///
/// assert_eq!(brief("two\nlines"), r"two\nlines");
/// assert!(brief("x".repeat(1 << 20)).len() < 1_000);
/// ```
pub fn brief(text: impl Display) -> String {
    shortened(text, HEAD, TAIL)
}

/// Like [`brief`], but keeps `head` characters from the start and `tail` characters from the end.
pub fn shortened(text: impl Display, head: usize, tail: usize) -> String {
    let mut ends = HeadAndTail {
        head: String::new(),
        head_left: head,
        tail: VecDeque::new(),
        max_tail: tail,
        left_out: 0,
    };
    // Writing to `HeadAndTail` never fails. If the `Display` implementation fails, use what it wrote so far.
    let _ = write!(ends, "{text}");
    let HeadAndTail { mut head, tail, left_out, .. } = ends;
    if left_out > 0 {
        let _ = write!(head, "[... {left_out} characters ...]");
    }
    head.extend(tail);
    escape_controls(&head, &[])
}

/// Escapes all control characters (C0, DEL and C1) except those in `kept`.
///
/// Tabs, newlines and carriage returns become `\t`, `\n` and `\r`. Other characters are escaped as in JSON,
/// such as `\u001b`.
///
/// ```
/// assert_eq!(atomix_protocol::text::escape_controls("a\tb\n\x1b", &['\n']), "a\\tb\n\\u001b");
/// ```
#[must_use]
pub fn escape_controls(text: &str, kept: &[char]) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !character.is_control() || kept.contains(&character) => out.push(character),
            '\t' => out.push_str(r"\t"),
            '\n' => out.push_str(r"\n"),
            '\r' => out.push_str(r"\r"),
            _ => _ = write!(out, r"\u{:04x}", u32::from(character)),
        }
    }
    out
}

/// Returns the value of a metric's label that is unique to `path` and contains no control characters.
///
/// If the path contains control characters, they are escaped and the value is quoted. The result can't
/// collide with another path, because no path starts with a quote.
#[must_use]
pub fn label_value(path: &str) -> String {
    let doubled = |text: &str| text.replace('\\', r"\\");
    let shown = if path.contains(char::is_control) {
        format!("'{}'", escape_controls(&doubled(path), &[]))
    } else {
        path.into()
    };
    // The Prometheus exporter treats a backslash as the start of an escape sequence. Without doubling, it
    // would render `\` and `\\` the same way.
    doubled(&shown)
}

/// Quotes a string if necessary so that a shell treats it as one word. Use this when a message suggests a
/// command to run.
///
/// ```
/// use atomix_protocol::text::shell_word;
///
/// assert_eq!([shell_word("/jobs/a-1"), shell_word("/my jobs")], ["/jobs/a-1", "'/my jobs'"]);
/// ```
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "/-_.@:,+".contains(c));
    if is_plain { text.into() } else { alloc::format!("'{}'", text.replace('\'', r"'\''")) }
}

/// A writer that keeps only the first and last characters of its input, and counts the rest.
struct HeadAndTail {
    head: String,
    head_left: usize,
    tail: VecDeque<char>,
    max_tail: usize,
    left_out: usize,
}

impl Write for HeadAndTail {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut characters = text.chars();
        for character in characters.by_ref().take(self.head_left) {
            self.head.push(character);
            self.head_left -= 1;
        }
        let rest = characters.as_str();
        let last = rest.char_indices().rev().take(self.max_tail).last();
        let (middle, end) = rest.split_at(last.map_or(rest.len(), |(place, _)| place));
        self.tail.extend(end.chars());
        let surplus = self.tail.len().saturating_sub(self.max_tail);
        self.tail.drain(..surplus);
        self.left_out += middle.chars().count() + surplus;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_keeps_its_ends_however_it_is_written() {
        assert_eq!(shortened("äbcdé", 3, 2), "äbcdé");
        assert_eq!(shortened("äbc-+dé", 3, 2), "äbc[... 2 characters ...]dé");
        let parts = ["ä", "bc-", "+d", "é"];
        let in_parts = fmt::from_fn(|f| parts.iter().try_for_each(|part| f.write_str(part)));
        assert_eq!(shortened(in_parts, 3, 2), "äbc[... 2 characters ...]dé");
        assert_eq!(shortened("abc", 1, 0), "a[... 2 characters ...]");
    }

    #[test]
    fn all_control_characters_are_escaped() {
        assert_eq!(brief("\0\t\r\n\x1b\x7f\u{85}\u{9b}\\ü"), r"\u0000\t\r\n\u001b\u007f\u0085\u009b\ü");
    }
}
