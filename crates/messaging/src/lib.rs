//! Messages between the clients of a cluster.
//!
//! The servers keep the state of each resource and replicate it. A client uses it through a handle, over any
//! [`Session`](atomix_resource::Session). A test can use a loop-back session, without a cluster.
//!
//! | resource | what it is | guarantees |
//! |---|---|---|
//! | [`DistributedMessageBus`] | requests and replies, directly between clients | [`bus`] |
//! | [`DistributedTopic`] | each message goes to all subscribers, in one order | [`topic`] |
//!
//! [`register()`] adds these resources to a server.

// Each resource is a folder. `mod` states its guarantees, and `op` is its wire format. `state` runs on
// servers, and `handle` on clients.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod bus;
mod legacy;
mod register;
pub mod topic;

pub use atomix_resource::stream::StreamEnd;
pub use atomix_resource::{Effect, HasEffect, NotDone, ResourceError};

pub use crate::bus::{BusError, Consumer, DistributedMessageBus, Producer, Request};
pub use crate::register::register;
pub use crate::topic::{Delivery, DistributedTopic, MessageError, Messages};
