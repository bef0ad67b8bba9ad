//! Replicated collections.
//!
//! A collection consists of a replicated state on the servers, and a handle that users call. Servers store
//! keys and values as bytes, and do not know their types. A handle works over any
//! [`Session`](atomix_resource::Session): that of a client, or in tests a loop-back session without a
//! cluster. Replication itself is not part of this crate.
//!
//! | resource | what it holds | guarantees |
//! |---|---|---|
//! | [`DistributedMap`] | keys and values, with versions for compare-and-set, streams of changes, fenced writes | [`map`] |
//! | [`DistributedSet`] | values, each once | [`set`] |
//! | [`DistributedMultiMap`] | keys with sets of values | [`multimap`] |
//! | [`DistributedQueue`] | items that programs take out | [`queue`] |
//! | [`DistributedTaskQueue`] | tasks that workers do | [`queue`] |
//!
//! [`register()`] adds these resources to a server.

// Each resource is a folder. `mod` states its guarantees, and `op` is its wire format. `state` runs on
// servers, and `handle` on clients. Maps, sets and multimaps share the operations and the state in
// `map::table`.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![deny(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

#[doc(hidden)]
pub mod legacy;
pub mod map;
pub mod multimap;
pub mod queue;
mod register;
pub mod set;

pub use atomix_resource::fencing::{FenceRefusal, Fencing, FencingToken};
pub use atomix_resource::{Consistency, Effect, HasEffect, NotDone, ResourceError, Ttl};

pub use crate::map::{
    DistributedMap, MapChange, MapError, MapRefusal, MapStream, Unreadable, Version, Versioned, WatchEnd,
};
pub use crate::multimap::DistributedMultiMap;
pub use crate::queue::{DistributedQueue, DistributedTaskQueue, QueueError, Taken};
pub use crate::register::register;
pub use crate::set::{DistributedSet, SetChange, SetStream};

/// What `atomix export` and `atomix import` need of maps, sets and multimaps.
#[doc(hidden)]
pub mod tables {
    pub use crate::map::table::{Maps, MultiMaps, Sets, Table, op, stored_entries};
}

#[doc(hidden)]
#[deprecated(
    note = "use `DistributedMap`, `DistributedSet` or `DistributedMultiMap`; the limit is `map::KEY_BYTES`"
)]
pub mod table {
    pub use crate::map::table::*;
}
