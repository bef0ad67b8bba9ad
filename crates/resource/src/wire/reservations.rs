//! The request for a [reservation](crate::reservations) on a contended key, and its response.

use atomix_protocol::InstanceId;
use serde::{Deserialize, Serialize};

/// The checksum that identifies a key in a reservation. Keys with the same checksum share one reservation
/// queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyHash(u32);

impl KeyHash {
    /// Returns the checksum of an encoded key.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        KeyHash(crc32c::crc32c(key))
    }

    /// Returns the address for the events that tell `instance` that its reservation on this key is active. No
    /// real instance has this ID, so the instance's watches don't receive these events.
    pub(crate) fn address(self, instance: InstanceId) -> InstanceId {
        InstanceId((1 << 63) | (instance.0 << 32) | u64::from(self.0))
    }
}

/// A request to reserve a contended key for one update attempt. This type is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservationRequest {
    /// The checksum of the key to reserve.
    pub key: KeyHash,
    /// How long the reservation lasts, in milliseconds, unless the caller ends it sooner.
    pub hold_ms: u32,
}

/// The reply to a [`ReservationRequest`]. This type is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reservation {
    /// The caller holds the reservation now.
    Now,
    /// The request is queued. When the reservation starts, the caller receives an event that contains the
    /// request's sequence number.
    Later,
    /// The request was rejected because too many requests are already waiting at this resource.
    Refused,
}
