//! A message bus, which lets clients send requests and responses directly to each other.
//!
//! A [`Consumer`] serves the requests that are sent to a name, and a [`Producer`] sends them. The cluster
//! only stores each client's address and the names that it serves. The messages themselves travel over direct
//! connections between the clients, and never pass through the cluster.
//!
//! Every client, even one that only sends, must [open](DistributedMessageBus::open) the bus with its own
//! address. A client that runs in a container can [advertise](DistributedMessageBus::open_advertising) a
//! different address from the one that it binds to.
//!
//! # Guarantees
//!
//! - When [`open`](DistributedMessageBus::open) or [`consumer`](DistributedMessageBus::consumer) completes,
//!   every other live client that has the bus open knows about the new address or name.
//! - A request is handled at most once. The bus redirects it to another client only if none of the first
//!   client's consumers saw it.
//! - Every request that you await completes with a response or an error within its timeout. The error tells
//!   you whether the request was [definitely not handled](BusError::is_not_done) or [may have been
//!   handled](BusError::is_unknown).
//! - A consumer receives one client's requests in the order in which they were sent, as long as the
//!   connection between them stays open. The exception is a request that was redirected from another
//!   consumer, which can arrive later.
//! - When several clients have requests waiting, a consumer alternates between those clients.
//!
//! # Load balancing
//!
//! Consumers that have the same name take turns receiving its requests, and a fast consumer receives more of
//! them than a slow one.
//!
//! If a consumer doesn't respond for 100 ms, or for a quarter of the timeout if that is shorter, new requests
//! go to the other consumers. The requests that are still queued for the slow consumer are redirected too.
//!
//! If a consumer lets a request time out or drops it without responding, that consumer is skipped until it
//! responds again. After 1 to 16 seconds, it is sent a single request to test whether it has recovered.
//!
//! # When a session ends
//!
//! If the client recovers, it registers its address and names again in the new session. Its consumers keep
//! working, and requests aren't affected. The bus closes when the client ends.
//!
//! # Security
//!
//! A bus uses TLS if its client does. Both ends of a connection then need a certificate of the cluster.
//!
//! If the cluster has ACL rules, a client needs the `write` permission to open the bus. A client that loses
//! this permission also loses its session, and its bus closes even if the client recovers.
//!
//! # Cancellation
//!
//! What happens to a request when you stop waiting for it depends on whether you polled the future that
//! [`Producer::send`] returned:
//!
//! - If you drop the future without ever polling it, the request becomes *one-way*. It keeps its position in
//!   the queue and is handled like any other request, even after its timeout or if the sending client then
//!   goes away. If you drop the bus or close the client, the bus keeps trying to deliver the request until
//!   its timeout. Closing the client waits for that, and returns an error that says how many one-way requests
//!   were lost, for example because they timed out or had no consumer.
//! - If you drop the future after polling it, the request is *abandoned*. The same happens if the request
//!   times out or the sending client goes away. An abandoned request may still be handled, but only when no
//!   other request is waiting.
//!
//! A handler that has already started can use [`Request::abandoned`] to stop early.
//!
//! # Limits
//!
//! When consumers are busy, a request waits for one of them until its timeout expires. The limits below bound
//! the memory that waiting requests use. Each request counts as the size of its message plus 256 bytes.
//!
//! | Item | Limit | When the limit is exceeded |
//! |---|---|---|
//! | One message or response | 2 MiB | The call fails with [`BusError::TooLarge`]. |
//! | A client's unfinished requests | 256 MiB, or as set by [`Producer::with_buffer`] | The call fails with [`BusError::Busy`]. |
//! | Requests queued for one name in one client | 64 MiB, plus 8 MiB for each connected client | Additional requests wait at their producer. |
//! | Abandoned requests, in addition to that queue | 64 KiB, or a single larger request | The oldest ones are dropped. |
//! | Responses that a client hasn't read | 16 MiB | Consumers receive no more requests from that client. |
//!
//! In practice, a consumer's queue is usually much shorter than its limit, because a producer stops sending
//! once it has 4 MiB of requests waiting there.

mod error;
mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::BusError;
pub use self::handle::DistributedMessageBus;
pub use self::handle::consumer::{Consumer, Request};
pub use self::handle::producer::Producer;
pub use self::state::Bus;

/// The bus's routing logic, without any I/O. It is public only so that the simulator can drive it directly.
#[doc(hidden)]
pub mod decisions {
    pub use super::handle::core::{Asker, Core, Notice, Output};
    pub use super::handle::frame::End;
}
