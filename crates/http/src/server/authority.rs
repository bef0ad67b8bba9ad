//! Overwrites invalid `:authority` headers in the raw HTTP/2 stream before the `h2` crate reads them.
//!
//! Some etcd clients send their whole target in that header, such as `A:1,B:2` from gRPC's C core, or
//! `#initially=[A:1]` from version 3.5.0 of the Go client. etcd ignores the header, but `h2` resets the
//! stream and can't be configured not to.
//!
//! The replacement has the same encoded length, so frame lengths don't change. It is also never longer than
//! the decoded original, so the server's HPACK table can't evict an entry that the caller still refers to
//! (RFC 7541, section 4). Valid requests are left unchanged, and anything that this module can't parse is
//! left for `h2` to handle.

use std::borrow::Cow;
use std::ops::Range;

use axum::http::uri::Authority;

/// The maximum size of a frame's payload. `h2` rejects a larger frame as soon as it reads the frame header.
pub(super) const FRAME_BYTES: u32 = 16 << 10;
const FRAME_HEAD: usize = 9;
/// The type of the frame that starts a request. `PADDED` and `PRIORITY` are two of its flags.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in HPACK's static table.
const AUTHORITY: usize = 1;
/// The bit in a string's first byte that marks the string as Huffman-coded.
const HUFFMAN: u8 = 0x80;
/// The characters whose Huffman codes have at most 15 bits, indexed by code length and sorted by code (RFC
/// 7541, appendix B). Addresses only use these characters.
const CHARACTERS: [&[u8]; 16] = [
    b"",
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// Repairs the frames that start at offset `next`, and returns the offset of the first frame that needs more
/// bytes.
///
/// The result may be past the end of `bytes`, because only `HEADERS` frames have to be complete. Other frames
/// are skipped based on their length.
pub(super) fn repair(bytes: &mut [u8], mut next: usize) -> usize {
    while let Some(&[high, middle, low, kind, flags, ..]) = bytes.get(next..next + FRAME_HEAD) {
        let length = u32::from_be_bytes([0, high, middle, low]);
        let end = next + FRAME_HEAD + length as usize;
        if kind == HEADERS && length <= FRAME_BYTES {
            let Some(payload) = bytes.get_mut(next + FRAME_HEAD..end) else { break };
            if let Some(value) = find_invalid(payload, flags) {
                payload[value.head] &= !HUFFMAN;
                payload[value.body].fill(b'x');
            }
        }
        next = end;
    }
    next
}

/// Returns the location of the frame's authority, if it is invalid and can be overwritten safely.
fn find_invalid(payload: &[u8], flags: u8) -> Option<Literal> {
    let mut fields = Fields { bytes: payload, next: 0 };
    if flags & PADDED != 0 {
        let padding = usize::from(fields.byte()?);
        fields.bytes = &payload[..payload.len().checked_sub(padding)?];
    }
    if flags & PRIORITY != 0 {
        fields.next += 5;
    }
    let value = fields.authority()?;
    let text = value.text(payload)?;
    let fits_the_table = value.body.len() <= text.len();
    (fits_the_table && Authority::try_from(&text[..]).is_err()).then_some(value)
}

/// A cursor over an HPACK header block. Its methods return `None` if they run out of bytes.
struct Fields<'a> {
    bytes: &'a [u8],
    next: usize,
}

impl Fields<'_> {
    /// Finds an `:authority` field whose value is sent as a literal. A field that only refers to HPACK's
    /// dynamic table needs no repair, because its value was repaired before it entered the table.
    fn authority(&mut self) -> Option<Literal> {
        loop {
            let (mask, has_value) = match *self.bytes.get(self.next)? {
                0x00..=0x1f => (0x0f, true),  // A literal field that isn't added to the table.
                0x20..=0x3f => (0x1f, false), // A table size update.
                0x40..=0x7f => (0x3f, true),  // A literal field that is added to the table.
                0x80..=0xff => (0x7f, false), // An indexed field.
            };
            let index = self.integer(mask)?;
            if !has_value {
                continue;
            }
            let is_authority = match index {
                0 => self.literal()?.text(self.bytes).is_some_and(|name| name[..] == b":authority"[..]),
                _ => index == AUTHORITY,
            };
            let value = self.literal()?;
            if is_authority {
                return Some(value);
            }
        }
    }

    fn byte(&mut self) -> Option<u8> {
        let byte = *self.bytes.get(self.next)?;
        self.next += 1;
        Some(byte)
    }

    /// Reads an HPACK integer whose prefix is in the bits of `mask`.
    fn integer(&mut self, mask: u8) -> Option<usize> {
        let mut number = usize::from(self.byte()? & mask);
        if number < usize::from(mask) {
            return Some(number);
        }
        for shift in [0_u32, 7, 14, 21] {
            let byte = self.byte()?;
            number += usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn literal(&mut self) -> Option<Literal> {
        let head = self.next;
        let length = self.integer(!HUFFMAN)?;
        let body = self.next..self.next + length;
        self.next = body.end;
        (self.next <= self.bytes.len()).then_some(Literal { head, body })
    }
}

/// The location of a string literal in a frame's payload.
struct Literal {
    /// The offset of the byte that contains the Huffman flag and the start of the length.
    head: usize,
    body: Range<usize>,
}

impl Literal {
    /// Decodes the string. Returns `None` if it is Huffman-coded and has a character that isn't in
    /// [`CHARACTERS`].
    fn text<'a>(&self, payload: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let body = &payload[self.body.clone()];
        if payload[self.head] & HUFFMAN == 0 {
            return Some(Cow::Borrowed(body));
        }
        let mut text = Vec::new();
        // HPACK uses a canonical Huffman code: codes of the same length are consecutive numbers, and the
        // numbers after them are prefixes of longer codes. `length` is the number of bits read for the
        // current character, and `rank` is their value relative to the first code of that length.
        let mut length = 0_usize;
        let mut rank = 0_usize;
        for bit in body.iter().flat_map(|&byte| (0..8_u8).rev().map(move |shift| (byte >> shift) & 1_u8)) {
            length += 1;
            rank = 2 * rank + usize::from(bit);
            let characters = *CHARACTERS.get(length)?;
            if let Some(&character) = characters.get(rank) {
                text.push(character);
                length = 0;
                rank = 0;
            } else {
                rank -= characters.len();
            }
        }
        Some(Cow::Owned(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `#initially=[a:1;b:2]`, `[::1]:2379`, `:authority` and `###`, as compressed strings.
    const LIST: &[u8] = b"\x92\xff\xa3\x54\x64\x98\x74\x51\xea\x0f\xfd\x8e\xe0\x7e\xe3\xb8\x2f\xfe\x7f";
    const VALID: &[u8] = b"\x8a\xff\xdd\xcb\x81\xff\xe5\xc1\x32\xeb\xff";
    const NAME: &[u8] = b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f";
    const INFLATED: &[u8] = b"\x85\xff\xaf\xfa\xff\xaf";

    fn frame(kind: u8, flags: u8, parts: &[&[u8]]) -> Vec<u8> {
        let payload = parts.concat();
        [vec![0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// Returns frames with this authority in each form, after a body that only looks like headers.
    fn requests(value: &[u8]) -> Vec<u8> {
        let frames = [
            frame(0, 0, &[b"\x41", LIST]),
            frame(HEADERS, 0, &[b"\x3f\xe1\x1f\x83\x44\x02/a\x41", value, b"\x86"]),
            frame(HEADERS, 0, &[b"\x40\x05:path\x01/\x40\x0a:authority", value]),
            frame(HEADERS, 0, &[b"\x10", NAME, value]),
            frame(HEADERS, PADDED | PRIORITY, &[&[2, 0, 0, 0, 0, 9, 1], value, &[0, 0]]),
        ];
        frames.concat()
    }

    #[test]
    fn only_an_invalid_authority_changes_wherever_the_bytes_are_split() {
        let cases: [(&[u8], &[u8]); 5] = [
            (b"\x07a:1,b:2", b"\x07xxxxxxx"),
            (LIST, b"\x12xxxxxxxxxxxxxxxxxx"),
            (b"\x03a:1", b"\x03a:1"),
            (VALID, VALID),
            (INFLATED, INFLATED),
        ];
        for (sent, expected) in cases {
            for split in 0..requests(sent).len() {
                let mut bytes = requests(sent);
                let next = repair(&mut bytes[..split], 0);
                let end = repair(&mut bytes, next);
                assert_eq!(end, bytes.len());
                assert_eq!(bytes, requests(expected), "split at {split}");
            }
        }
    }

    #[test]
    fn no_corrupt_byte_causes_a_panic_or_a_long_wait() {
        let sound = requests(LIST);
        for place in 0..sound.len() {
            for byte in [0, 1, 0x0f, 0x28, 0x3f, 0x41, 0x7f, 0x80, 0xff] {
                let mut bytes = sound.clone();
                bytes[place] = byte;
                repair(&mut bytes, 0);
            }
        }
        assert_eq!(repair(&mut [1, 0, 0, HEADERS, 0, 0, 0, 0, 1], 0), FRAME_HEAD + (1 << 16));
    }
}
