//! Topics, journals and a request/response bus for sending messages between clients.
//!
//! The servers store and replicate the state of each resource, and your application uses it through a handle.
//!
//! | Resource | What it provides | Guarantees |
//! |---|---|---|
//! | [`DistributedJournal`] | Items that are kept in order, so that readers can resume or replay them | [`journal`] |
//! | [`DistributedMessageBus`] | Requests and responses that travel directly between clients | [`bus`] |
//! | [`DistributedTopic`] | Messages that all subscribers receive in the same order | [`topic`] |
//!
//! A handle works with any [`Session`](atomix_resource::Session). This is normally a client's session, but
//! tests can use a loopback session that doesn't need a cluster.
//!
//! Use [`register()`] to add these resource types to a server.

// Each resource has its own directory, in which `mod` documents the guarantees and `op` defines the wire
// format. The `state` module runs on servers, and `handle` runs on clients.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod bus;
pub mod journal;
mod register;
pub mod topic;

pub use atomix_resource::stream::StreamEnd;
pub use atomix_resource::{Effect, HasEffect, NotDone, ResourceError};

pub use crate::bus::{BusError, Consumer, DistributedMessageBus, Producer, Request};
pub use crate::journal::{DistributedJournal, JournalError, Retention};
pub use crate::register::register;
pub use crate::topic::{Delivery, DistributedTopic, MessageError, Messages};
