//! Helps a resource type change the response that is stored in an [idempotency record](crate::idempotency).

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::state::fencing::Fenceable;
use crate::wire::fencing::FenceRefusal;

/// Applies `change` to a postcard-encoded response, and returns the new encoding. The response must belong to
/// the command `O` or its fenced form.
///
/// Returns `None` if `command` is the number of another operation, or if the response can't be decoded. Use
/// this function to implement [`Hooks::reply_for_record`](crate::Hooks::reply_for_record).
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
