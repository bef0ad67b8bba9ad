//! The operations and events of a message bus.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation takes
//! the next unused number.

use std::collections::BTreeSet;

use atomix_resource::{InstanceId, Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The set of commands and queries that a message bus supports.
    pub struct BusOperations;
    commands {
        /// Registers the caller's address and the names that it serves, replacing its previous registration.
        /// Returns `false` if the registration is too large.
        1: Show(place: Place) -> bool [without_data],
        /// Removes the caller's registration, and returns whether it had one.
        2: Leave() -> bool [for_readers, frees],
        /// Subscribes the caller to changes of the registrations.
        3: Watch() -> () [for_readers],
        /// Cancels a [`Watch`]. Both commands must be sent through the same resource instance.
        4: Unwatch(watch: Sequence) -> () [for_readers, frees],
    }
    queries {
        /// Returns one page of registrations, sorted by ID. The page starts after the ID `after`, or at the
        /// beginning if `after` is `None`.
        5: Places(after: Option<PlaceId>) -> Vec<(PlaceId, Place)>,
    }
    close { 6 }
}

/// Identifies a client's registration with a bus. The ID consists of the client's session and the resource
/// instance that the client used to register.
pub type PlaceId = (SessionId, InstanceId);

/// A client's registration with a bus, which tells other clients where it listens and which names it serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The address at which other clients can reach this client.
    pub address: String,
    /// A random number that distinguishes this client from any process that later listens on the same
    /// address. A caller must present it, so only clients that may write to the bus can learn it.
    pub identity: u64,
    /// The names for which this client has consumers.
    pub names: BTreeSet<String>,
}

/// An event that a bus sends to its clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BusEvent {
    /// A client's registration changed. Contains the new registration, or `None` if it was removed.
    Place(PlaceId, Option<Place>),
    /// The bus is being deleted.
    Deleted,
}
