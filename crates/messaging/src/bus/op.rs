//! The operations and events of a bus. Wire format: a released operation never changes, and a new one gets
//! the next number.

use std::collections::BTreeSet;

use atomix_resource::{InstanceId, Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The operations of a bus.
    pub struct BusOperations;
    commands {
        /// Registers the address at which the caller listens, and the names that it serves. Replaces its
        /// earlier registration. Replies `false` if the registration is too long.
        1: Show(place: Place) -> bool [without_data],
        /// The caller listens no more.
        2: Leave() -> bool [for_readers, frees],
        /// Registers the caller for changes of the places.
        3: Watch() -> () [for_readers],
        /// Ends a [`Watch`] made by the same instance.
        4: Unwatch(watch: Sequence) -> () [for_readers, frees],
    }
    queries {
        /// Returns the places behind one, in the order of their ids, a page at a time.
        5: Places(after: Option<PlaceId>) -> Vec<(PlaceId, Place)>,
    }
    close { 6 }
}

/// The client of a place: its session and instance.
pub type PlaceId = (SessionId, InstanceId);

/// Where a client listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The address, as other clients reach it.
    pub address: String,
    /// A random number. Another process that listens at the address later has another one.
    pub identity: u64,
    /// The names that it serves.
    pub names: BTreeSet<String>,
}

/// The events for the clients of a bus.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BusEvent {
    /// A client has this place now, or none.
    Place(PlaceId, Option<Place>),
    /// The bus is being deleted.
    Deleted,
}
