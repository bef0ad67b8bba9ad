//! Reads text files, such as those with one task per line, and tolerates the encodings and line endings that
//! different editors and operating systems produce.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use atomix::host::files::{self, Need};

use crate::exit::{Result, bail, failure};

/// The maximum file size. The whole file is read into memory, so that every line can be validated before the
/// first task is submitted.
const FILE_BYTES: u64 = 256 << 20;

/// Reads text from a file, or from standard input if `file` is `-`.
pub(crate) fn read(file: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let mut read_all = |source: &mut dyn Read| source.take(FILE_BYTES + 1).read_to_end(&mut bytes);
    let (length, source) = if file == Path::new("-") {
        (read_all(&mut io::stdin()), "standard input".into())
    } else {
        let explained = |error| io::Error::other(files::explained(&error, file, Need::Read));
        (File::open(file).map_err(explained).and_then(|mut file| read_all(&mut file)), file.to_string_lossy())
    };
    if length.map_err(|error| failure!("can't read {source}: {error}"))? as u64 > FILE_BYTES {
        bail!("not done: {source} is larger than {} MiB; split it into smaller parts", FILE_BYTES >> 20);
    }
    decode(&bytes)
        .map_err(|line| failure!(Usage, "line {line} of {source} is not valid UTF-8: save it as UTF-8"))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. On failure, returns the number of the first invalid line.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, usize> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // NUL and Ctrl-Z indicate a binary file, or UTF-16 without a byte order mark. They must not become tasks.
    let is_invalid = |c| matches!(c, '\0' | '\x1a') || (is_malformed && c == char::REPLACEMENT_CHARACTER);
    let fault = lines(&text).find(|(_, line)| line.contains(is_invalid)).map(|(number, _)| number);
    fault.map_or_else(|| Ok(text.into_owned()), Err)
}

/// Returns the nonblank lines with their line numbers. Lines can end with LF, CRLF or CR.
///
/// Trailing spaces are removed because editors don't show them. Trailing tabs are kept because they may
/// separate empty fields.
pub(super) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    // Concatenated files can have a byte order mark at the start of any line.
    let lines = text.split('\n').flat_map(|line| line.trim_end_matches('\r').split('\r'));
    (1..)
        .zip(lines.map(|line| line.trim_start_matches('\u{feff}').trim_end_matches(' ')))
        .filter(|(_, line)| !line.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_in_which_a_file_was_saved_changes_no_task() {
        let utf16 =
            |unit: fn(u16) -> [u8; 2]| "\u{feff}ada\r\nzoë b\r\n".encode_utf16().flat_map(unit).collect();
        let texts = [
            "ada\nzoë b",
            "ada\r\nzoë b\r\n",
            "ada\rzoë b\r",
            "ada \r\nzoë b  \n",
            "\u{feff}ada\n\u{feff}zoë b\n",
            "\nada\n \t\r\n\nzoë b\n\n",
        ];
        for bytes in
            texts.map(Vec::from).into_iter().chain([utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)])
        {
            let text = decode(&bytes).unwrap();
            assert_eq!(Vec::from_iter(lines(&text).map(|(_, line)| line)), ["ada", "zoë b"], "{text:?}");
        }
    }

    #[test]
    fn the_first_line_that_is_not_text_is_named() {
        for (bytes, line) in
            [(&b"ada\r\n\r\nzo\xeb\r\n"[..], 3), (b"a\0\n\0", 1), (b"a\n\x1a", 2), (b"\xff\xfea\0\n\0b", 2)]
        {
            assert_eq!(decode(bytes), Err(line));
        }
    }
}
