//! A message bus: requests and replies between clients, directly from one to the other.
//!
//! Each client [opens](DistributedMessageBus::open) the bus at an address of its own. The cluster keeps the
//! addresses, and the names that each client serves. Messages go over connections between the clients, and
//! never through the cluster. A client in a container can
//! [advertise](DistributedMessageBus::open_advertising) another address than it binds.
//!
//! **All know.** When [`open`](DistributedMessageBus::open) or [`consumer`](DistributedMessageBus::consumer)
//! completes, each other live client that has the bus open knows the address and the name.
//!
//! **A request is handled once at most.** It goes to a second client only if no consumer of the first has
//! seen it. Each request ends with an answer or an error within its timeout. The error distinguishes
//! whether the request was [certainly not handled](BusError::is_not_done), or [may have
//! been](BusError::is_unknown).
//!
//! **Order.** A consumer gets the requests of one client in the order of the calls, as long as their
//! connection lasts. Only a request that another consumer could not take comes later. The requests of
//! different clients take turns.
//!
//! **Consumers that work get the requests.** Consumers of a name take turns, and a fast one gets more than a
//! slow one. If a consumer gives no answer for 100 ms, or for a quarter of the timeout, later requests go
//! to the others. So do those that it has not taken yet. A consumer that has let a request time out, or has
//! dropped one, is passed over until it answers again. After 1 to 16 seconds, one request tests it.
//!
//! **If the client recovers**, it registers its address and its names again in the next session, and its
//! consumers go on. Requests are not affected. A client that does not recover closes the bus when its session
//! has ended.
//!
//! # Cancelling
//!
//! | the future of [`Producer::send`] | the request |
//! |---|---|
//! | is dropped without being polled | is *one-way*. It keeps its place, and is handled like any other, also if its client goes. |
//! | is dropped later, times out, or loses its client | is *abandoned*. It may still be handled, but only if no other request waits. |
//!
//! A handler that has begun can stop when its request is [abandoned](Request::abandoned).
//!
//! # Limits
//!
//! Under load, requests wait for their consumer, within their timeout. A request counts for its message
//! and 256 bytes.
//!
//! | what | limit | beyond it |
//! |---|---|---|
//! | a message or an answer | 2 MiB | [`BusError::TooLarge`] |
//! | a client's requests that have not ended | 256 MiB, or [`Producer::with_buffer`] | [`BusError::Busy`] |
//! | requests queued for one name in one client | 64 MiB, and 8 MiB for each connected client | they wait at their producer |
//! | abandoned requests beside those | 64 KiB, or one request | the oldest are dropped |
//! | answers that a client has not read | 16 MiB | consumers get no further requests of this client |
//!
//! A producer stops sending at 4 MiB of requests that the consumer has not taken, so the queue is much
//! shorter as a rule.
//!
//! Clients of the first release with a bus neither report abandoned requests nor give queued ones back. Their
//! queue holds 1,024 requests. As producers, they don't wait while it is full, and get [`BusError::Busy`].

mod error;
mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::BusError;
pub use self::handle::DistributedMessageBus;
pub use self::handle::consumer::{Consumer, Request};
pub use self::handle::producer::Producer;
pub use self::state::Bus;

/// What decides where requests go. Only the simulator uses it on its own.
#[doc(hidden)]
pub mod decisions {
    pub use super::handle::core::{Asker, Core, Notice, Output};
    pub use super::handle::frame::End;
}
