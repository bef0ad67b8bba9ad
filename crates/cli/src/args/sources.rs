//! Reads environment variables and text files, for settings and credentials.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use atomix::host::files::{self, Need};

/// Longest file.
const FILE_BYTES: u64 = 1 << 20;

/// Reads a text in UTF-8 or UTF-16, without its byte order mark, and with `\n` at the ends of its lines.
pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES + 1).read_to_end(&mut bytes));
    read.map_err(|error| match files::explain(&error, path, Need::Read) {
        Some(cause) => format!("can't read it: {error}: {cause}"),
        None => format!("can't read it: {error}; check the path and its permissions"),
    })?;
    if bytes.len() as u64 > FILE_BYTES {
        return Err("it has more than 1 MiB; check that it is the right file".into());
    }
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&Vec::from_iter(bytes.as_chunks().0.iter().copied().map(unit)))
    };
    let text = match bytes[..] {
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, ..] => utf16(u16::from_be_bytes),
        // Another encoding does no harm in a comment.
        _ => String::from_utf8_lossy(&bytes).into_owned(),
    };
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns the name of a setting's variable.
pub(crate) fn variable(name: &str) -> String {
    format!("ATOMIX_{}", name.to_uppercase().replace('-', "_"))
}

/// Returns the value of a setting's variable, unless it is empty.
pub(crate) fn from_environment(name: &str) -> Option<OsString> {
    std::env::var_os(variable(name)).filter(|value| !value.is_empty())
}
