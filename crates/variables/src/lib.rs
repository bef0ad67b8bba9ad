//! Replicated variables: single values, numbers, and ids that are given out once.
//!
//! The servers keep the state of each resource and replicate it. A client uses it through a handle, over any
//! [`Session`](atomix_resource::Session). A test can use a loop-back session, without a cluster.
//!
//! | resource | what it is | guarantees |
//! |---|---|---|
//! | [`DistributedValue`] | one value of any type | [`value`] |
//! | [`DistributedLong`] | a number that clients add to | [`long`] |
//! | [`DistributedIdGenerator`] | numbers that no other client gets | [`ids`] |
//!
//! [`register()`] adds these resources to a server.

// Each resource is a folder. `mod` states its guarantees, and `op` is its wire format. `state` runs on
// servers, and `handle` on clients.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

#[macro_use]
mod example;
pub mod ids;
pub mod long;
mod register;
pub mod value;

pub use atomix_resource::{Effect, HasEffect, NotDone, ResourceError, Ttl, Version, Versioned};

pub use crate::ids::DistributedIdGenerator;
pub use crate::long::{DistributedLong, Overflow};
pub use crate::register::register;
pub use crate::value::{DistributedValue, ValueError, Values};
