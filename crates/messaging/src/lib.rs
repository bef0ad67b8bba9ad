//! Messages between the clients of a cluster.
//!
//! The servers keep the state of each resource and replicate it. A client uses it through a handle, over any
//! [`Session`](atomix_resource::Session). A test can use a loop-back session, without a cluster.
//!
//! | module | content |
//! |---|---|
//! | [`bus`] | [`DistributedMessageBus`]: requests and replies, directly between clients |
//! | [`topic`] | [`DistributedTopic`]: each message goes to all subscribers, in one order |
//! | `register` | [`register`]: adds these resources to a server |

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod bus;
mod register;
pub mod topic;

pub use atomix_resource::stream::StreamEnd;
pub use atomix_resource::{Effect, HasEffect, NotDone, ResourceError};

pub use crate::bus::{BusError, Consumer, DistributedMessageBus, Producer, Request};
pub use crate::register::register;
pub use crate::topic::{Delivery, DistributedTopic, MessageError, Messages};
