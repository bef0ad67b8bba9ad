//! The operations and events of a value.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation takes
//! the next unused number.

use atomix_resource::reservations::{Reservation, ReservationRequest};
use atomix_resource::{Bytes, Index, Sequence, Ttl, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The set of commands and queries that a value supports.
    pub struct ValueOperations;
    commands {
        /// Stores `value`, or removes the current value if `value` is `None`, provided that `when` holds. If
        /// `keep_ms` is set, the value expires after that many milliseconds.
        1: Set(value: Option<Bytes>, when: When, keep_ms: Option<u64>) -> Written [in_transactions],
        /// Subscribes the caller to changes of the value, and returns the current value.
        2: Watch() -> Option<Bytes> [for_readers],
        /// Cancels a [`Watch`]. Both commands must be sent through the same resource instance.
        3: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// Writes the value like [`Set`], but preserves the expiry time of an existing value. `keep_ms` only
        /// applies if no value was set.
        7: SetKeeping(value: Option<Bytes>, when: When, keep_ms: Option<u64>) -> Written [in_transactions],
        /// Sets a new TTL for the value, or removes its TTL if `keep_ms` is `None`. Returns whether a value
        /// is set.
        8: Renew(keep_ms: Option<u64>) -> bool [frees],
        /// Returns the value's remaining TTL. This is a command so that it sees the current time. A query
        /// would only see the time of the most recent log entry.
        9: TimeLeft() -> Ttl [for_readers],
        /// Requests a reservation, which is a place in the line of clients that want to update the value.
        10: Reserve(request: ReservationRequest) -> Reservation [without_data],
        /// Releases a reservation that was requested with [`Reserve`]. Both commands must be sent through
        /// the same resource instance.
        11: EndReservation(reservation: Sequence) -> () [frees],
        /// Writes the value like [`Set`], or like [`SetKeeping`] if `keeps_deadline` is set, provided that
        /// the current value is `previous`. Returns whether it was.
        15: Swap(previous: Bytes, value: Option<Bytes>, keep_ms: Option<u64>, keeps_deadline: bool) -> bool [has_within],
    }
    queries {
        /// Returns the current value and its version, if a value is set.
        4: Get() -> Option<Held> [in_transactions],
        /// Returns the current value, and whether any caller holds a reservation to update it.
        12: GetToUpdate() -> (Option<Held>, bool),
    }
    fenced { 5: Set, 13: SetKeeping, 14: Renew, 16: Swap }
    close { 6 }
}

/// The condition that the current value must meet for a write to take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    /// The write is unconditional.
    Always,
    /// The variable must be empty.
    Absent,
    /// The current value must have this version.
    Version(Index),
}

/// A stored value and its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The encoded value.
    pub value: Bytes,
    /// The entry number of the command that wrote the value.
    pub version: Index,
}

/// The result of a [`Set`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Whether the condition held and the write took effect.
    pub is_done: bool,
    /// The value before the write, if one was set.
    pub before: Option<Held>,
}

/// An event that a value sends to the clients that watch it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueEvent {
    /// The value was written. Contains the new encoded value, or `None` if the value was removed.
    Value(Option<Bytes>),
    /// The resource was deleted.
    Deleted,
}
