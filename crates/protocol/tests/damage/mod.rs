//! Tests that the decoders never panic, whatever their input.
//!
//! Purely random bytes would fail the check of a frame's group or length before they reached the decoder for
//! any particular message type. These tests therefore corrupt valid messages instead, and check that corrupt
//! input reached every type's decoder.

use std::collections::BTreeSet;
use std::fmt::Debug;

use atomix_protocol::DecodeError;
use atomix_protocol::codec::{self, Frame};
use atomix_protocol::envelope::Envelope;
use atomix_protocol::session::SessionEntry;
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::{GROUP, entries, envelopes, frames};

/// Corrupt copies of each message.
const COPIES: usize = 200;
/// Bytes before the header of a frame: kind, group, and the length of the header.
const FIXED: usize = 9;

#[derive(Clone, Debug)]
enum Edit {
    Replace(Index, u8),
    Insert(Index, u8),
    Remove(Index),
    Cut(Index),
}

fn edits() -> impl Strategy<Value = Vec<Edit>> {
    // Small bytes are valid lengths and variants. Large ones continue a number.
    let byte = || prop_oneof![0u8..4, Just(0xff), any::<u8>()];
    let edit = prop_oneof![
        (any::<Index>(), byte()).prop_map(|(at, byte)| Edit::Replace(at, byte)),
        (any::<Index>(), byte()).prop_map(|(at, byte)| Edit::Insert(at, byte)),
        any::<Index>().prop_map(Edit::Remove),
        any::<Index>().prop_map(Edit::Cut),
    ];
    prop::collection::vec(edit, 1..4)
}

fn edited(bytes: &[u8], edits: &[Edit]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for edit in edits {
        let length = bytes.len();
        match edit {
            Edit::Insert(at, byte) => bytes.insert(at.index(length + 1), *byte),
            _ if length == 0 => {}
            Edit::Replace(at, byte) => bytes[at.index(length)] = *byte,
            Edit::Remove(at) => drop(bytes.remove(at.index(length))),
            Edit::Cut(at) => bytes.truncate(at.index(length)),
        }
    }
    bytes
}

/// Corrupts the header of a frame, and corrects the length of the header.
fn damage_header(frame: &[u8], edits: &[Edit]) -> Vec<u8> {
    let length = u32::from_le_bytes(frame[5..FIXED].try_into().expect("four bytes"));
    let (header, tail) = frame[FIXED..].split_at(length as usize);
    let header = edited(header, edits);
    [&frame[..5], &(header.len() as u32).to_le_bytes(), &header, tail].concat()
}

/// Corrupts all after the tag.
fn damage_body(message: &[u8], edits: &[Edit]) -> Vec<u8> {
    [&message[..1], &edited(&message[1..], edits)].concat()
}

/// Decodes corrupt copies of messages, whose first byte is their kind. `empty` follows that byte in a message
/// without content.
///
/// The decoder of each kind must have refused a copy. If its messages have content, it must have accepted a
/// changed one too.
fn check<T: Debug + PartialEq>(
    messages: &[T],
    empty: &[u8],
    damage: fn(&[u8], &[Edit]) -> Vec<u8>,
    encode: fn(&T) -> Bytes,
    decode: fn(&Bytes) -> Result<T, DecodeError>,
) {
    let mut runner = TestRunner::deterministic();
    let edits = edits();
    let (mut accepted, mut refused) = (BTreeSet::new(), BTreeSet::new());
    for message in messages {
        let bytes = encode(message);
        for _ in 0..COPIES {
            let damaged = Bytes::from(damage(&bytes, &edits.new_tree(&mut runner).expect("edits").current()));
            let decoded = std::panic::catch_unwind(|| decode(&damaged));
            match decoded.unwrap_or_else(|_| panic!("the decoder panics on {damaged:x}")) {
                Ok(read) if read != *message => {
                    assert_eq!(decode(&encode(&read)), Ok(read), "{damaged:x}");
                    accepted.insert(bytes[0]);
                }
                Err(DecodeError::Malformed) => drop(refused.insert(bytes[0])),
                _ => {}
            }
        }
    }
    // The decoder itself says which kinds there are. So a new kind without a sample fails here.
    let without_content = |kind: u8| decode(&[&[kind], empty].concat().into());
    let known = (0..=u8::MAX).filter(|kind| without_content(*kind) != Err(DecodeError::UnknownKind(*kind)));
    assert_eq!(refused, known.clone().collect(), "kinds whose decoder has refused corruption");
    let missed =
        Vec::from_iter(known.filter(|kind| without_content(*kind).is_err() && !accepted.contains(kind)));
    assert_eq!(missed, [0; 0], "kinds whose decoder has never reached the end of a changed message");
}

fn messages<T>(named: Vec<(&str, T)>) -> Vec<T> {
    named.into_iter().map(|(_, message)| message).collect()
}

// Rule: M2
// Threat: A dependency or a parser has a fault.
#[test]
fn decoding_never_panics() {
    check(&messages(frames()), &[0; FIXED - 1], damage_header, |frame| frame.encode(GROUP), Frame::decode);
    check(&messages(entries()), &[], damage_body, SessionEntry::encode, SessionEntry::decode);
    check(&messages(envelopes()), &[], damage_body, Envelope::encode, Envelope::decode);
}

/// This also corrupts kinds, groups, lengths and tails.
#[test]
fn a_flipped_bit_gives_an_error_or_another_frame() {
    for (name, frame) in frames() {
        let bytes = frame.encode(GROUP);
        for bit in 0..8 * bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(Frame::decode(&damaged.into()).as_ref(), Ok(&frame), "{name}, bit {bit}");
        }
    }
}

#[test]
fn a_part_is_taken_only_if_its_length_fits() {
    for length in (0..8).chain([u64::from(u32::MAX), u64::MAX - 8, u64::MAX - 7, u64::MAX]) {
        let mut bytes = Bytes::from([&length.to_le_bytes()[..], b"four"].concat());
        assert_eq!(codec::take_part(&mut bytes).is_ok(), length <= 4, "{length}");
    }
}
