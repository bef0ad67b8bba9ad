//! Finds a line that is too large for a command, before anything is written.

use std::sync::Arc;

use atomix::resource::limits::{COMMAND_BYTES_MAX, COMMAND_BYTES_MIN, with_headroom};
use atomix::resource::management::no_op;
use atomix::{NotDone, ResourceError, Session};

use super::input::Input;
use crate::exit::{Result, bail};

/// Size of the longest command that any cluster accepts.
pub(super) const COMMAND_BYTES: usize = with_headroom(COMMAND_BYTES_MAX);
/// Maximum bytes that a command has beside its record.
const ENVELOPE_BYTES: usize = 40;

/// Refuses a line that no cluster accepts. Parsing it could take a hundred times its size in memory.
pub(super) fn check_unparsed(line: &[u8], number: u64) -> Result {
    if line.len() > COMMAND_BYTES { check_maximum(least_bytes(line), number) } else { Ok(()) }
}

fn check_maximum(bytes: usize, line: u64) -> Result {
    if bytes > COMMAND_BYTES {
        bail!(
            "line {line} needs {bytes} bytes or more, but max-command-bytes can't be raised above \
             {COMMAND_BYTES_MAX}; remove the line; nothing was imported"
        );
    }
    Ok(())
}

/// Refuses an input whose longest line this cluster does not accept.
pub(super) async fn check(session: &Arc<dyn Session>, input: &Input) -> Result {
    let (bytes, line) = input.facts.longest;
    let bytes = bytes + ENVELOPE_BYTES;
    if bytes <= COMMAND_BYTES_MIN {
        return Ok(());
    }
    check_maximum(bytes, line)?;
    // No server tells its maximum. The leader checks the size first, so another refusal says nothing about it.
    let path = input.any_path();
    let probe = format!("{path}/{}", "x".repeat(bytes - path.len()));
    if no_op(session, &probe).await == Err(ResourceError::NotDone(NotDone::TooLarge)) {
        bail!(
            "line {line} needs {bytes} bytes, which is above this cluster's max-command-bytes; raise it on all servers, or remove the line; nothing was imported"
        );
    }
    Ok(())
}

/// Returns a lower bound on the stored size of some JSON. Each element, list and object takes a byte, and a string
/// takes three for four characters even if it is Base64.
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

/// Moves past the closing quote, and returns the length of the string. An escape counts as one byte.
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
