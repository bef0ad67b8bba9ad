//! Reads keys and values from arguments, files or standard input, and prints them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use atomix::host::files::{self, Need};
use atomix::json::{repeated_key, restore_integers, too_long_integer};
use atomix::resource::encoding::Any;
use atomix::resource::limits::{self, COMMAND_BYTES_MAX};

use crate::client::sizes;
use crate::exit::{Result, bail, failure, print};
use crate::output::text::{excerpt, shown};
use crate::resources::tasks::input as text_file;

/// The argument that selects standard input.
const STANDARD_INPUT: &str = "-";

/// The maximum size of JSON input. This exceeds the command size limit because indented JSON is much larger
/// than its encoded value.
pub(crate) const JSON_BYTES: usize = 16 * limits::COMMAND_BYTES;

/// Parses a key or value from the command line, either as a plain string or as JSON.
pub(crate) fn typed(text: &str, is_json: bool) -> Result<Any> {
    if !is_json {
        return Ok(Any::Text(text.into()));
    }
    // An argument such as `"$(cat file)"` can start with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    if let Some(integer) = too_long_integer(text).map(excerpt) {
        bail!(
            Usage,
            "the integer {integer} doesn't fit in 128 bits: write it as a string, as in '\"{integer}\"'"
        );
    }
    let no_json = |error| {
        failure!(Usage, "`{}` is not JSON: {error}; a string needs quotes, as in '\"Ada\"'", excerpt(text))
    };
    let mut value = serde_json::from_str(text).map_err(no_json)?;
    restore_integers(&mut value, text);
    match repeated_key(&value).map(excerpt) {
        Some(key) => bail!(Usage, "the JSON contains the key \"{key}\" twice: remove one"),
        None => Ok(value),
    }
}

/// Prevents a key or element from being added as a string by mistake. For example, if the user enters `7`
/// without `--json` and the collection already contains the number `7`, this function rejects the string
/// `"7"`.
pub(crate) async fn reject_lookalike<F>(
    path: &str,
    key: &Any,
    is_json: bool,
    contains: impl Fn(&Any) -> F,
) -> Result
where
    F: Future<Output = std::result::Result<bool, atomix::MapError>>,
{
    if !is_json && let Some(twin) = atomix_http::json::twin_in(key, contains).await? {
        let (key, twin) = (excerpt(&key.to_string()), excerpt(&twin.to_string()));
        bail!(
            "not done: {path} has {twin}, and this would add the string {key} as a separate entry. Add \
             --json to use the existing one. If you do mean the string, write '{key}' with --json"
        );
    }
    Ok(())
}

/// Reads a value from the argument, a file or standard input.
pub(crate) fn read(argument: Option<&str>, file: Option<&Path>, is_json: bool) -> Result<Any> {
    let value = read_source(argument, file, is_json)?;
    sizes::note_input(&value);
    Ok(value)
}

fn read_source(argument: Option<&str>, file: Option<&Path>, is_json: bool) -> Result<Any> {
    let (bytes, source) = match (argument, file) {
        (Some(text), None) if text != STANDARD_INPUT => return typed(text, is_json),
        (None, Some(file)) if file != Path::new(STANDARD_INPUT) => {
            let explained = |error| io::Error::other(files::explained(&error, file, Need::Read));
            (File::open(file).and_then(read_start).map_err(explained), file.to_string_lossy())
        }
        _ => (read_start(io::stdin()), "standard input".into()),
    };
    let bytes = bytes.map_err(|error| failure!("can't read {source}: {error}"))?;
    if bytes.len() > if is_json { JSON_BYTES } else { COMMAND_BYTES_MAX } {
        let size = bytes.len();
        bail!(
            "not done: {source} is too large; it is at least {size} bytes, but max-command-bytes is 1 \
             MiB by default and can't exceed {COMMAND_BYTES_MAX} bytes. Send less data in each command"
        );
    }
    if is_json {
        let text = text_file::decode(&bytes).map_err(|line| {
            failure!(
                Usage,
                "the value is not JSON: line {line} of {source} is not valid UTF-8; save it as \
                UTF-8"
            )
        })?;
        return typed(&text, true);
    }
    Ok(String::from_utf8(bytes).map_or_else(|error| Any::Bytes(error.into_bytes().into()), Any::Text))
}

/// Reads at most one byte more than the largest allowed value, so that even an endless input is rejected.
fn read_start(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(JSON_BYTES as u64 + 1).read_to_end(&mut bytes).map(|_| bytes)
}

/// Prints values one per line. Returns `true` if there were any.
pub(crate) fn print_values(values: &[Any], is_json: bool) -> bool {
    for value in values {
        print(shown(value, is_json));
    }
    !values.is_empty()
}

/// Returns the raw bytes of a string or binary value.
pub(crate) fn raw(value: &Any) -> Result<&[u8]> {
    match value {
        Any::Text(text) => Ok(text.as_bytes()),
        Any::Bytes(bytes) => Ok(bytes),
        _ => Err(failure!("the value is neither text nor bytes: leave out --raw")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    #[test]
    fn a_typed_value_is_stored_as_it_is() {
        for (text, is_json, expected) in [
            ("5", false, Any::Text("5".into())),
            ("5", true, Any::Unsigned(5)),
            ("\"5\"", true, Any::Text("5".into())),
            ("-5", true, Any::Negative(-5)),
            ("0.5", true, Any::F64(0.5)),
            ("[null,true]", true, Any::List(vec![Any::Null, Any::Bool(true)])),
            ("\"99999999999999999999\"", true, Any::Text("99999999999999999999".into())),
            ("99999999999999999999.5", true, Any::F64(99_999_999_999_999_999_999.5)),
            ("18446744073709551615", true, Any::Unsigned(u64::MAX.into())),
            ("-9223372036854775808", true, Any::Negative(i64::MIN.into())),
            ("340282366920938463463374607431768211455", true, Any::Unsigned(u128::MAX)),
            (
                r#"[true,"1",2,-0,1e20,-9223372036854775809]"#,
                true,
                Any::List(vec![
                    Any::Bool(true),
                    Any::Text("1".into()),
                    Any::Unsigned(2),
                    Any::F64(-0.0),
                    Any::F64(1e20),
                    Any::Negative(i128::from(i64::MIN) - 1),
                ]),
            ),
        ] {
            let value = typed(text, is_json).unwrap();
            assert_eq!(value, expected, "{text}");
            assert_eq!(typed(&shown(&value, is_json), is_json).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_file_is_read_whole_or_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (is_json, maximum) in [(false, COMMAND_BYTES_MAX), (true, JSON_BYTES)] {
            let read = |length: usize| {
                std::fs::write(&file, format!("{}7", " ".repeat(length - 1))).unwrap();
                read_source(None, Some(file.path()), is_json)
            };
            assert!(shown(&read(maximum).unwrap(), is_json).ends_with('7'));
            assert!(read(maximum + 1).is_err_and(|failure| failure.message.contains("too large")));
        }
    }

    #[test]
    fn json_is_decoded_however_it_was_saved_and_other_values_keep_their_bytes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8], is_json| {
            std::fs::write(&file, bytes).unwrap();
            read_source(None, Some(file.path()), is_json)
        };
        let text = "\u{feff}[\"zoë 🦀\",\r\n18446744073709551616]\r\n";
        let expected = Any::List(vec![Any::Text("zoë 🦀".into()), Any::Unsigned(1 << 64)]);
        let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
        for bytes in [Vec::from(text), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(read(&bytes, true).unwrap(), expected);
            assert_eq!(raw(&read(&bytes, false).unwrap()).unwrap(), bytes);
        }
        assert_eq!(typed(text, true).unwrap(), expected);
        assert_eq!(typed("\"\u{feff}\"", true).unwrap(), Any::Text("\u{feff}".into()));
        for bytes in [&b"\"zo\xeb\""[..], b"7\0", b"\xff\xfe7"] {
            assert!(read(bytes, true).is_err_and(|failure| failure.message.contains("save it as UTF-8")));
        }
    }

    #[test]
    fn malformed_json_is_refused_with_advice() {
        for (text, words) in [
            ("Ada", "needs quotes"),
            ("", "needs quotes"),
            ("{\"a\": 340282366920938463463374607431768211456}", "doesn't fit in 128 bits"),
            ("-170141183460469231731687303715884105729", "doesn't fit in 128 bits"),
            ("[{\"x\":1,\"y\":3,\"x\":2}]", "the key \"x\" twice"),
        ] {
            let failure = typed(text, true).unwrap_err();
            assert!(failure.exit == Exit::Usage && failure.message.contains(words), "{failure}");
        }
    }
}
