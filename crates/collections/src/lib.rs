//! Replicated maps, sets, multimaps and queues.
//!
//! Each collection has two parts: its state, which the servers replicate, and a handle, whose methods your
//! application calls. The servers store keys and values as bytes and don't know their types.
//!
//! | Resource | What it stores | Guarantees |
//! |---|---|---|
//! | [`DistributedMap`] | Key-value pairs, with compare-and-swap, watches and fenced writes | [`map`] |
//! | [`DistributedSet`] | Unique values | [`set`] |
//! | [`DistributedMultiMap`] | A set of values for each key | [`multimap`] |
//! | [`DistributedQueue`] | Items that your application takes in its own loop | [`queue`] |
//! | [`DistributedTaskQueue`] | Background tasks that workers run | [`queue`] |
//!
//! A handle works with any [`Session`](atomix_resource::Session). This is normally a client's session, but
//! tests can use a loopback session that doesn't need a cluster. Replication itself is implemented outside
//! this crate.
//!
//! Use [`register()`] to add these resource types to a server. The queues need the `queues` feature, which is
//! on by default.

// Each resource has its own directory, in which `mod` documents the guarantees, `op` defines the wire format,
// `state` runs on the servers and `handle` runs on the clients. Maps, sets and multimaps share the operations
// and state machine in `map::table`.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![deny(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

#[doc(hidden)]
pub mod legacy;
pub mod map;
pub mod multimap;
#[cfg(feature = "queues")]
pub mod queue;
mod register;
pub mod set;

pub use atomix_resource::fencing::{FenceRefusal, Fencing, FencingToken};
pub use atomix_resource::{Consistency, Effect, HasEffect, NotDone, ResourceError, Ttl};

pub use crate::map::{
    DistributedMap, MapChange, MapError, MapRefusal, MapStream, SyncItem, SyncStream, Unreadable, Version,
    Versioned, WatchEnd,
};
pub use crate::multimap::DistributedMultiMap;
#[cfg(feature = "queues")]
pub use crate::queue::{DistributedQueue, DistributedTaskQueue, QueueError, Taken};
pub use crate::register::register;
pub use crate::set::{DistributedSet, SetChange, SetStream};

/// Internal types of maps, sets and multimaps, exposed for `atomix export`, `atomix import` and the gateway.
#[doc(hidden)]
pub mod tables {
    pub use crate::map::table::{Maps, MultiMaps, Sets, Span, Table, op, stored_entries};
    pub use crate::multimap::handle::pairs_of;
}
