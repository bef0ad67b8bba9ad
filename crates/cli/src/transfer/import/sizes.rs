//! Detects lines that are too large to fit in a command, before anything is written.

use std::sync::Arc;

use atomix::resource::limits::{COMMAND_BYTES_MAX, COMMAND_BYTES_MIN, with_headroom};
use atomix::resource::management::no_op;
use atomix::{NotDone, ResourceError, Session};

use super::input::Input;
use crate::exit::{Result, bail};

/// The largest command size that a cluster can be configured to accept.
pub(super) const COMMAND_BYTES: usize = with_headroom(COMMAND_BYTES_MAX);
/// An upper bound on the size of a command, not counting its record.
const ENVELOPE_BYTES: usize = 40;

/// Rejects a line that is too large for any cluster. This check runs before parsing, which could use a
/// hundred times the line's size in memory.
pub(super) fn check_unparsed(line: &[u8], number: u64) -> Result {
    if line.len() > COMMAND_BYTES { check_maximum(least_bytes(line), number) } else { Ok(()) }
}

fn check_maximum(bytes: usize, line: u64) -> Result {
    if bytes > COMMAND_BYTES {
        bail!(
            "line {line} needs at least {bytes} bytes, but max-command-bytes can't be raised above \
             {COMMAND_BYTES_MAX}; remove the line; nothing was imported"
        );
    }
    Ok(())
}

/// Rejects the input if its largest record is too large for this cluster.
pub(super) async fn check(session: &Arc<dyn Session>, input: &Input) -> Result {
    let (bytes, line) = input.facts.longest;
    let bytes = bytes + ENVELOPE_BYTES;
    if bytes <= COMMAND_BYTES_MIN {
        return Ok(());
    }
    check_maximum(bytes, line)?;
    // Test the limit by sending a no-op of the same size. The leader checks the size before anything else, so
    // any other rejection means that the size is acceptable.
    let path = input.any_path();
    let probe = format!("{path}/{}", "x".repeat(bytes - path.len()));
    if no_op(session, &probe).await == Err(ResourceError::NotDone(NotDone::TooLarge)) {
        bail!(
            "line {line} needs {bytes} bytes, which exceeds this cluster's max-command-bytes; raise that \
             setting on all servers, or remove the line; nothing was imported"
        );
    }
    Ok(())
}

/// Returns a lower bound on the stored size of some JSON.
///
/// Every element, list and object takes at least one byte. A string takes at least three bytes for every four
/// characters, even if it is Base64 that will be decoded.
fn least_bytes(json: &[u8]) -> usize {
    let [mut commas, mut lists, mut objects, mut longest] = [0_usize; 4];
    let mut rest = json.iter();
    while let Some(byte) = rest.next() {
        match byte {
            b',' => commas += 1,
            b'[' => lists += 1,
            b'{' => objects += 1,
            b'"' => longest = longest.max(skip_string(&mut rest)),
            _ => {}
        }
    }
    commas.max(lists).max(objects).max(longest / 4 * 3)
}

/// Advances past the closing quote and returns the string's length. An escape sequence counts as one byte.
fn skip_string(rest: &mut std::slice::Iter<'_, u8>) -> usize {
    let mut length = 0;
    while let Some(byte) = rest.next().filter(|byte| **byte != b'"') {
        if *byte == b'\\' && rest.next() == Some(&b'u') {
            rest.nth(3);
        }
        length += 1;
    }
    length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_measured_without_parsing_it() {
        for (json, bytes) in [("[0,0,0,0", 3), ("[[[]]]", 3), (r#""\",,,,,,,""#, 6), (r#""\u0000abc""#, 3)] {
            assert_eq!(least_bytes(json.as_bytes()), bytes, "{json}");
        }
        assert!(check_unparsed(&b"0,".repeat(COMMAND_BYTES + 1), 1).is_err());
    }
}
