//! The fuzz target for network frames and their contents: log entries, envelopes and resource operations.

use std::fmt::Debug;

use atomix_protocol::codec::{self, Frame};
use atomix_protocol::envelope::Envelope;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{Configuration, DecodeError, GroupId};
use bytes::Bytes;

use crate::operations;

/// Lines such as `frame ping: 0300…`, for every kind of frame and entry.
const GOLDEN: &str = include_str!("../../../crates/protocol/tests/wire.golden.txt");
/// An input that begins with this byte is a series of operations. No frame has this kind.
const OPERATIONS: u8 = 0xff;
/// Bytes before the header of a frame. The last four are the length of the header.
const FIXED: usize = 9;

pub(crate) fn run(input: &[u8]) -> bool {
    if let [OPERATIONS, steps @ ..] = input {
        return operations::run(steps);
    }
    let bytes = Bytes::copy_from_slice(input);
    let frame = |bytes: &Bytes| read_back(bytes, Frame::decode, |frame| frame.encode(GroupId::DEFAULT));
    let accepted = [
        frame(&bytes),
        without_tail(input).is_some_and(|corrected| frame(&corrected)),
        read_back(&bytes, SessionEntry::decode, SessionEntry::encode),
        read_back(&bytes, Envelope::decode, Envelope::encode),
        read_back(&bytes, |bytes| codec::from_bytes::<Configuration>(bytes), codec::to_bytes),
    ];
    accepted.contains(&true)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let is_decoded =
        |line: &&str| ["frame ", "entry ", "envelope "].iter().any(|kind| line.starts_with(kind));
    let golden = GOLDEN.lines().filter(is_decoded).filter_map(|line| line.rsplit(' ').next()).map(unhex);
    golden.chain(operations::seeds().into_iter().map(|steps| [&[OPERATIONS], &steps[..]].concat())).collect()
}

/// Returns the frame with all bytes as its header. So a header can grow and shrink.
fn without_tail(input: &[u8]) -> Option<Bytes> {
    let header = input.get(FIXED..)?;
    let length = u32::try_from(header.len()).ok()?.to_le_bytes();
    Some([&input[..FIXED - length.len()], &length, header].concat().into())
}

/// Decodes bytes. The result must survive being written and read again.
fn read_back<T: Debug + PartialEq>(
    bytes: &Bytes,
    decode: impl Fn(&Bytes) -> Result<T, DecodeError>,
    encode: impl Fn(&T) -> Bytes,
) -> bool {
    let Ok(value) = decode(bytes) else { return false };
    assert_eq!(decode(&encode(&value)), Ok(value));
    true
}

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("golden bytes are hexadecimal");
    (0..text.len()).step_by(2).map(byte).collect()
}
