//! Reports which keys each table operation reads or writes, so that clients can predict conflicts.

use atomix_resource::fencing::Fenceable;
use atomix_resource::footprint::{Keys, KeysRead, KeysWritten, Precondition};
use atomix_resource::{Operation, decode_as};
use bytes::Bytes;

use super::op::{Clear, Contains, Get, Len, Range, RemoveRange, Set, Swap, When, Write, WriteKeeping};

pub(super) fn keys_read(query: u16, body: &Bytes, reply: Option<&[u8]>) -> Option<KeysRead> {
    let read = match query {
        Get::NUMBER => KeysRead::entries(Keys::One(postcard::from_bytes::<Get>(body).ok()?.key)),
        Contains::NUMBER => KeysRead::presence(Keys::One(postcard::from_bytes::<Contains>(body).ok()?.key)),
        Len::NUMBER => KeysRead::presence(Keys::ALL),
        Range::NUMBER => {
            let span = postcard::from_bytes::<Range>(body).ok()?.span;
            KeysRead::entries(Keys::Range(span.from, span.to))
        }
        _ => return None,
    };
    Some(KeysRead { presence_query: Some(Contains::NUMBER), ..read.with_reply(reply) })
}

pub(super) fn keys_written(command: u16, body: &Bytes) -> KeysWritten {
    if let Some(Write { key, value, when, .. }) = decode_as(command, body) {
        KeysWritten::of_key(key, value.is_some(), precondition(when))
    } else if let Some(WriteKeeping { key, value, when, .. }) = decode_as(command, body) {
        KeysWritten::of_key(key, value.is_some(), precondition(when))
    } else if let Some(Set { key, .. }) = decode_as(command, body) {
        KeysWritten::of_key(key, true, Precondition::Always)
    } else if let Some(Swap { key, value, .. }) = decode_as(command, body) {
        KeysWritten::of_key(key, value.is_some(), Precondition::Matching)
    } else if let Some(RemoveRange { span }) = decode_as(command, body) {
        KeysWritten::Removes(Keys::Range(span.from, span.to), Precondition::Always)
    } else if matches!(command, Clear::NUMBER | Clear::FENCED_NUMBER) {
        KeysWritten::Removes(Keys::ALL, Precondition::Always)
    } else {
        // Watches, reservations and TTL commands don't change any entry's value or version.
        KeysWritten::Nothing
    }
}

fn precondition(when: When) -> Precondition {
    match when {
        When::Always => Precondition::Always,
        When::Absent => Precondition::Absent,
        When::Present => Precondition::Present,
        When::Version(_) => Precondition::Matching,
    }
}
