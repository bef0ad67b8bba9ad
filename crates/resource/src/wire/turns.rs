//! Turns for updates that read a key, compute its next value, and write it if the key is unchanged.
//!
//! Of n such updates at a time only one succeeds. If the others just retried, the writes would grow with
//! n², and a slow caller might never succeed. So updates wait in two queues, both in order of arrival:
//!
//! - The updates of one client wait for each other at the client ([`Updates`]).
//! - An update whose write has failed asks the servers for a turn ([`Turns`]). While a key has turns, the
//!   read of each further update says so, and that update asks for a turn too. A key without contention costs
//!   one read and one write.
//!
//! Turns are advice. The condition of the write alone keeps an update from being lost, and other writes
//! ignore turns. So a turn can be taken from a caller that is stuck. Servers without turns leave the client
//! to pause for a random, growing time.

mod client;
mod state;

use atomix_protocol::InstanceId;
use serde::{Deserialize, Serialize};

pub use self::client::{TakesTurns, Update, Updates};
pub use self::state::Turns;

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
    fn address(self, instance: InstanceId) -> InstanceId {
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
