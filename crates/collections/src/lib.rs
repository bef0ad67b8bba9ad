//! Replicated collections.
//!
//! A collection consists of a replicated state on the servers, and a handle that users call. Servers store
//! keys and values as bytes, and do not know their types. A handle works over any
//! [`Session`](atomix_resource::Session): that of a client, or in tests a loop-back session without a
//! cluster. Replication itself is not part of this crate.
//!
//! | module | content |
//! |---|---|
//! | [`map`] | [`DistributedMap`]: keys and values, with versions for compare-and-set, streams of changes, fenced writes |
//! | [`set`] | [`DistributedSet`]: values, each once |
//! | [`multimap`] | [`DistributedMultiMap`]: keys with sets of values |
//! | [`queue`] | [`DistributedQueue`], [`DistributedTaskQueue`]: items that are taken out, and tasks that workers do |
//! | [`table`] | the replicated state of maps, sets and multimaps |
//!
//! Each collection is a folder with the same files. `mod` describes it, `op` lists its operations, and
//! `state` is the state machine. `handle` has what users call. Maps have more methods, in `read`, `watch` and
//! `changes`. `opened` distinguishes a table from a map of the first release.

#![deny(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod legacy;
pub mod map;
pub mod multimap;
pub mod queue;
mod register;
pub mod set;

pub use atomix_resource::fencing::{FenceRefusal, Fencing, FencingToken};
pub use atomix_resource::{Consistency, Effect, HasEffect, NotDone, ResourceError, Ttl};

pub use crate::map::table;
pub use crate::map::{
    DistributedMap, MapChange, MapError, MapRefusal, MapStream, Unreadable, Version, Versioned, WatchEnd,
};
pub use crate::multimap::DistributedMultiMap;
pub use crate::queue::{DistributedQueue, DistributedTaskQueue, QueueError, Taken};
pub use crate::register::register;
pub use crate::set::{DistributedSet, SetChange, SetStream};
