//! Replicated values, counters and ID generators.
//!
//! The servers store and replicate each resource, and your application uses it through a handle.
//!
//! | Resource | What it provides | Guarantees |
//! |---|---|---|
//! | [`DistributedValue`] | A single shared value of any serde type | [`value`] |
//! | [`DistributedLong`] | A 64-bit counter that clients change atomically | [`long`] |
//! | [`DistributedIdGenerator`] | IDs that are unique across the cluster | [`ids`] |
//!
//! A handle works with any [`Session`](atomix_resource::Session). This is normally a client's session, but
//! tests can use a loopback session that doesn't need a cluster.
//!
//! Use [`register()`] to add these resource types to a server.

// Each resource has its own directory, in which `mod` documents the guarantees and `op` defines the wire
// format. The `state` module runs on servers, and `handle` runs on clients.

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
