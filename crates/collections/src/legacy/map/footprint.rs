//! Reports which keys each operation of a legacy map reads or writes, so that clients can predict conflicts.

use atomix_resource::fencing::Fenceable;
use atomix_resource::footprint::{Keys, KeysRead, KeysWritten, Precondition};
use atomix_resource::{Operation, decode_as};
use bytes::Bytes;

use super::op::{
    Clear, ContainsKey, Entries, Get, Len, Put, PutIfAbsent, Remove, RemoveIf, Replace, ReplaceIf,
};

pub(super) fn keys_read(query: u16, body: &Bytes, reply: Option<&[u8]>) -> Option<KeysRead> {
    let read = match query {
        Get::NUMBER => KeysRead::entries(Keys::One(postcard::from_bytes::<Get>(body).ok()?.key)),
        ContainsKey::NUMBER => {
            KeysRead::presence(Keys::One(postcard::from_bytes::<ContainsKey>(body).ok()?.key))
        }
        Len::NUMBER => KeysRead::presence(Keys::ALL),
        // A transaction always reads every page, so treat any page as a read of the whole map.
        Entries::NUMBER => KeysRead::entries(Keys::ALL),
        _ => return None,
    };
    Some(KeysRead { presence_query: Some(ContainsKey::NUMBER), ..read.with_reply(reply) })
}

pub(super) fn keys_written(command: u16, body: &Bytes) -> KeysWritten {
    if let Some(Put { key, .. }) = decode_as(command, body) {
        KeysWritten::Sets(Keys::One(key), Precondition::Always)
    } else if let Some(PutIfAbsent { key, .. }) = decode_as(command, body) {
        KeysWritten::Sets(Keys::One(key), Precondition::Absent)
    } else if let Some(Replace { key, .. }) = decode_as(command, body) {
        KeysWritten::Sets(Keys::One(key), Precondition::Present)
    } else if let Some(ReplaceIf { key, .. }) = decode_as(command, body) {
        KeysWritten::Sets(Keys::One(key), Precondition::Matching)
    } else if let Some(Remove { key }) = decode_as(command, body) {
        KeysWritten::Removes(Keys::One(key), Precondition::Always)
    } else if let Some(RemoveIf { key, .. }) = decode_as(command, body) {
        KeysWritten::Removes(Keys::One(key), Precondition::Matching)
    } else if matches!(command, Clear::NUMBER | Clear::FENCED_NUMBER) {
        KeysWritten::Removes(Keys::ALL, Precondition::Always)
    } else {
        KeysWritten::Nothing
    }
}
