//! Keeps stored text from controlling a terminal, or from rearranging the text around it.
//!
//! Everything that commands write to standard output passes through [`for_stdout`], so a new command is safe
//! by default. Output to a pipe or a file is never changed here.

use std::borrow::Cow;
use std::fmt::Write;
use std::io::{self, IsTerminal};
use std::sync::LazyLock;

use atomix::resource::text::escape_controls;

/// Returns whether standard output is a terminal.
pub(crate) fn is_stdout() -> bool {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    *IS_TERMINAL
}

/// Escapes output if it goes to a terminal. Newlines and tabs remain, and JSON remains valid.
pub(crate) fn for_stdout(bytes: &[u8]) -> Cow<'_, [u8]> {
    if !is_stdout() {
        return bytes.into();
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += &escape_invisible(&escape_controls(chunk.valid(), &['\n', '\t']));
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text.into_bytes().into()
}

/// Escapes the characters that change the direction of text, break a line or have no width, as in JSON. The
/// two joiners remain, because some scripts and emoji need them.
pub(crate) fn escape_invisible(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match u32::from(character) {
            code @ (0x61c
            | 0x200b
            | 0x200e
            | 0x200f
            | 0x2028..=0x202e
            | 0x2060..=0x206f
            | 0xfeff
            | 0xfff9..=0xfffb) => {
                _ = write!(escaped, r"\u{code:04x}");
            }
            _ => escaped.push(character),
        }
    }
    escaped
}
