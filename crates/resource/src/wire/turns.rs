//! The request for a [turn](crate::turns), and its reply.

use atomix_protocol::InstanceId;
use serde::{Deserialize, Serialize};

/// The checksum of a key. Keys with the same checksum share their turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyHash(u32);

impl KeyHash {
    /// Returns the checksum of an encoded key.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        KeyHash(crc32c::crc32c(key))
    }

    /// Returns the address of the events that begin the turns of an instance at this key. No instance has
    /// that id, so the watches of the instance don't get these events.
    pub(crate) fn address(self, instance: InstanceId) -> InstanceId {
        InstanceId((1 << 63) | (instance.0 << 32) | u64::from(self.0))
    }
}

/// A request for a turn. This is a wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TurnRequest {
    /// The key.
    pub key: KeyHash,
    /// Milliseconds after which the turn ends, unless the caller has ended it before.
    pub hold_ms: u32,
}

/// The reply to a [`TurnRequest`]. This is a wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Turn {
    /// The turn has begun.
    Now,
    /// An event with the sequence number of the request will begin the turn.
    Later,
    /// Too many requests wait at this resource.
    Refused,
}
