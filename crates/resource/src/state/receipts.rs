//! Idempotency keys: a write takes effect at most once, also if another session repeats it (M11).
//!
//! A session applies each of its commands once. That does not help a gateway whose caller repeats a request
//! at another gateway. So the servers keep a *receipt* for each key, with the index and the reply of the
//! write. A repeat gets these, and changes nothing.
//!
//! This module is for gateways. A [`KeyedRequest`] covers one command, and many methods of handles send
//! several.

mod client;
mod registry;
mod table;
pub(crate) mod wire;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::client::Attempt;
pub use self::client::{Finding, Keyable, KeyedRequest};
pub(crate) use self::table::Receipts;
pub use self::table::{KEPT_FOR, MOST_BYTES};
pub use self::wire::{LEVEL, NOTE_BYTES};
use crate::fencing::{FenceRefusal, Fenceable};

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
