//! A message bus: requests and replies between clients, directly from one to the other.
//!
//! Each client [opens](DistributedMessageBus::open) the bus at an address of its own. The cluster keeps the
//! addresses, and the names that each client serves. Messages go over connections between the clients, and
//! never through the cluster.
//!
//! **All know.** When [`open`](DistributedMessageBus::open) or [`consumer`](DistributedMessageBus::consumer)
//! completes, each other live client that has the bus open knows the address and the name.
//!
//! **A request is handled once at most.** If a client can't be reached, the next one that serves the name
//! gets the request. After the request was sent, no other client gets it. Each request ends with an answer or
//! an error within its time limit. The error distinguishes whether the request was [certainly not
//! handled](BusError::is_not_done), or [may have been](BusError::is_unknown).
//!
//! **Order.** Requests of one client to another arrive in the order in which they were sent, as long as their connection lasts.
//!
//! **If the client recovers**, it registers its address and its names again in the next session, and its
//! consumers go on. Requests are not affected. A client that does not recover closes the bus when its session
//! has ended.

mod consumer;
mod core;
mod driver;
mod error;
mod frame;
mod handle;
mod message;
pub mod op;
mod opened;
mod state;
#[cfg(test)]
mod tests;

pub use self::consumer::{Consumer, Request};
pub use self::error::BusError;
pub use self::handle::{DistributedMessageBus, Producer};
pub use self::state::Bus;

/// What decides where requests go. Only the simulator uses it on its own.
#[doc(hidden)]
pub mod decisions {
    pub use super::core::{Asker, Core, Output};
    pub use super::frame::End;
}
