//! Lets a kind change the reply that a [receipt](crate::receipts) keeps.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::state::fencing::Fenceable;
use crate::wire::fencing::FenceRefusal;

/// Changes the reply of an operation in postcard, or of its fenced form. `None` for another operation.
///
/// See [`Hooks::reply_for_receipt`](crate::Hooks::reply_for_receipt).
pub fn changed_reply<O: Fenceable>(
    command: u16,
    reply: &[u8],
    change: impl FnOnce(O::Reply) -> O::Reply,
) -> Option<Bytes> {
    fn changed<T: Serialize + DeserializeOwned>(reply: &[u8], change: impl FnOnce(T) -> T) -> Option<Bytes> {
        Some(atomix_protocol::codec::to_bytes(&change(atomix_protocol::codec::from_bytes(reply).ok()?)))
    }
    if command == O::NUMBER {
        changed(reply, change)
    } else if command == O::FENCED_NUMBER {
        changed(reply, |fenced: Result<O::Reply, FenceRefusal>| fenced.map(change))
    } else {
        None
    }
}
