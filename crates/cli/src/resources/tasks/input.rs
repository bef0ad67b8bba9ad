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
    decode(bytes)
        .map_err(|line| failure!(Usage, "line {line} of {source} is not valid UTF-8: save it as UTF-8"))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. On failure, returns the number of the first invalid line.
pub(crate) fn decode(bytes: Vec<u8>) -> Result<String, usize> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks();
        let characters = char::decode_utf16(pairs.iter().copied().map(unit));
        characters.map(|character| character.unwrap_or('\0')).chain(odd.iter().map(|_| '\0')).collect()
    };
    // Mark invalid input with a NUL, and then search for it. A real NUL is an error too, because it indicates
    // a binary file or UTF-16 without a byte order mark.
    let text: String = match &bytes[..] {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).unwrap_or_else(|error| {
            String::from_utf8_lossy(&error.as_bytes()[..error.utf8_error().valid_up_to()]).into_owned() + "\0"
        }),
    };
    let fault = lines(&text).find(|(_, line)| line.contains('\0')).map(|(number, _)| number);
    fault.map_or(Ok(text), Err)
}

/// Removes the byte order mark that Windows tools put at the start of a file, and the Ctrl-Z that DOS puts at
/// the end.
pub(crate) fn without_marks(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_end_matches('\x1a')
}

/// Returns the nonblank lines with their line numbers. Lines can end with LF, CRLF or CR.
///
/// Trailing spaces are removed because editors don't show them. Trailing tabs are kept because they may
/// separate empty fields.
pub(super) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    // DOS ends files with Ctrl-Z. Concatenated files can have a byte order mark at the start of any line.
    let lines =
        text.trim_end_matches('\x1a').split('\n').flat_map(|line| line.trim_end_matches('\r').split('\r'));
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
            "ada\r\nzoë b\r\n\x1a",
            "ada\rzoë b\r",
            "ada \r\nzoë b  \n",
            "\u{feff}ada\n\u{feff}zoë b\n",
            "\nada\n \t\r\n\nzoë b\n\n",
        ];
        for bytes in
            texts.map(Vec::from).into_iter().chain([utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)])
        {
            let text = decode(bytes).unwrap();
            assert_eq!(Vec::from_iter(lines(&text).map(|(_, line)| line)), ["ada", "zoë b"], "{text:?}");
        }
    }

    #[test]
    fn the_first_line_that_is_not_text_is_named() {
        for (bytes, line) in [(&b"ada\r\n\r\nzo\xeb\r\n"[..], 3), (b"a\0\n\0", 1), (b"\xff\xfea\0\n\0b", 2)] {
            assert_eq!(decode(bytes.into()), Err(line));
        }
    }
}
