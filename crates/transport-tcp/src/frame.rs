//! Defines the frame format, and extracts frames from received bytes. Each frame is laid out as follows:
//!
//! ```text
//! magic    u32 LE   detects foreign protocols, and streams that are out of sync with the frame boundaries
//! length   u32 LE   length of the payload
//! crc      u32 LE   CRC-32C of the payload, because TCP's own checksum lets some corrupt segments through
//! payload
//! ```

use atomix_transport::TransportError;
use bytes::{Buf, Bytes, BytesMut};

/// The size of a frame's header.
pub(crate) const HEADER_BYTES: usize = 12;

/// The first four bytes of every frame.
const MAGIC: u32 = u32::from_le_bytes(*b"AtxF");

/// Returns the frame header for `payload`. The caller must already have checked the payload's length against
/// the limit.
pub(crate) fn header(payload: &[u8]) -> [u8; HEADER_BYTES] {
    let length = u32::try_from(payload.len()).expect("the maximum frame size must fit in the length field");
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&MAGIC.to_le_bytes());
    header[4..8].copy_from_slice(&length.to_le_bytes());
    header[8..].copy_from_slice(&crc32c::crc32c(payload).to_le_bytes());
    header
}

/// The result of parsing the first frame in a buffer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Parsed {
    /// The payload of a complete frame, which was removed from the buffer. The payload shares the buffer's
    /// memory.
    Frame(Bytes),
    /// The frame is incomplete. Parsing can continue once the buffer holds this many bytes in total.
    Incomplete(usize),
}

/// Removes the first frame from `buffer`, if it is complete.
///
/// The header is validated as soon as it arrives, so an invalid or oversized frame is rejected before the
/// buffer grows to hold its payload.
pub(crate) fn take(buffer: &mut BytesMut, limit: usize) -> Result<Parsed, TransportError> {
    let Some((header, rest)) = buffer.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(Parsed::Incomplete(HEADER_BYTES));
    };
    let word = |at: usize| u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
    if word(0) != MAGIC {
        return Err(TransportError::BadFrame(describe_other_protocol(&header[..4])));
    }
    let length = word(4) as usize;
    if length > limit {
        return Err(TransportError::BadFrame(format!(
            "the frame length of {length} bytes exceeds the limit of {limit}"
        )));
    }
    let Some(payload) = rest.get(..length) else {
        return Ok(Parsed::Incomplete(HEADER_BYTES + length));
    };
    if crc32c::crc32c(payload) != word(8) {
        return Err(TransportError::BadFrame(format!("the {length}-byte frame doesn't match its checksum")));
    }
    buffer.advance(HEADER_BYTES);
    Ok(Parsed::Frame(buffer.split_to(length).freeze()))
}

/// Builds the error message for data that doesn't start with the magic number. The usual cause is a wrong
/// port, so the message names the protocol if it is recognizable.
fn describe_other_protocol(start: &[u8]) -> String {
    let protocol = match start {
        b"HTTP" | b"GET " | b"HEAD" | b"POST" | b"PUT " | b"DELE" | b"OPTI" | b"PATC" | b"PRI " => "HTTP",
        // A TLS alert or handshake record.
        [0x15 | 0x16, 0x03, ..] => "HTTPS or another TLS protocol",
        _ => {
            return format!(
                "the received data doesn't follow the Atomix protocol (it begins with the bytes {start:02x?})"
            );
        }
    };
    format!("the other end is using {protocol}, not the Atomix protocol; check the address and port")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 100;

    fn bytes(payload: &[u8]) -> Vec<u8> {
        [&header(payload)[..], payload].concat()
    }

    fn check(bytes: &[u8]) -> Result<Parsed, TransportError> {
        take(&mut BytesMut::from(bytes), LIMIT)
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(bytes(b"123456789"), b"AtxF\x09\0\0\0\x83\x92\x06\xe3123456789");
        assert_eq!(bytes(b""), b"AtxF\0\0\0\0\0\0\0\0");
    }

    #[test]
    fn frames_are_taken_one_by_one() {
        let mut buffer = BytesMut::from(&[bytes(b"one"), bytes(b""), bytes(b"three")].concat()[..]);
        for expected in [&b"one"[..], b"", b"three"] {
            assert_eq!(take(&mut buffer, LIMIT), Ok(Parsed::Frame(Bytes::copy_from_slice(expected))));
        }
        assert_eq!(take(&mut buffer, LIMIT), Ok(Parsed::Incomplete(HEADER_BYTES)));
    }

    #[test]
    fn the_beginning_of_a_frame_waits() {
        let whole = bytes(b"payload");
        for length in 0..whole.len() {
            let wanted = if length < HEADER_BYTES { HEADER_BYTES } else { whole.len() };
            assert_eq!(check(&whole[..length]), Ok(Parsed::Incomplete(wanted)), "{length} bytes");
        }
    }

    // Threat: A member lies.
    #[test]
    fn what_is_no_frame_is_refused() {
        let bad = |bytes: &[u8], why: &str| match check(bytes) {
            Err(TransportError::BadFrame(reason)) => assert!(reason.contains(why), "{reason}"),
            other => panic!("{other:?}"),
        };
        bad(b"GET / HTTP/1.1\r\n", "is using HTTP,");
        bad(b"HTTP/1.1 400 Bad Request\r\n", "is using HTTP,");
        bad(&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3, 0], "TLS");
        bad(b"SSH-2.0-OpenSSH\r\n", "begins with the bytes [53, 53, 48, 2d]");
        bad(&bytes(&[0; LIMIT + 1])[..HEADER_BYTES], "exceeds the limit");
        let whole = bytes(b"payload");
        for bit in 0..8 * whole.len() {
            let mut corrupt = whole.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            // A corrupt length may also ask for more than there is.
            let taken = check(&corrupt);
            assert!(!matches!(taken, Ok(Parsed::Frame(_))), "bit {bit}: {taken:?}");
        }
    }

    #[test]
    fn a_payload_shares_the_buffer() {
        let mut buffer = BytesMut::from(&bytes(b"payload")[..]);
        let place = buffer[HEADER_BYTES..].as_ptr();
        let Ok(Parsed::Frame(payload)) = take(&mut buffer, LIMIT) else { panic!("a whole frame") };
        assert_eq!(payload.as_ptr(), place);
    }
}
