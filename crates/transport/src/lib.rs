//! The traits through which Atomix clients and servers exchange data.
//!
//! A transport carries *frames*, which are byte strings. It delivers each frame whole and in order until the
//! connection closes, and knows nothing about Raft, sessions or how messages are encoded. This crate also
//! provides an in-process network and a manager for many connections.
//!
//! If you implement a custom transport, you should run the conformance suite in `atomix-testkit` against it.
//!
//! | Item | Purpose |
//! |---|---|
//! | [`Transport`], [`Listener`] | Open and accept connections |
//! | [`Connection`], [`FrameSender`], [`FrameReceiver`] | One connection and its two halves |
//! | [`report_busy`], [`AcceptBacklog`] | Tell the client and the server that handshakes are being delayed |
//! | [`MemoryNetwork`] | A network within one process |
//! | [`Links`] | Manage many numbered connections, with one flush per connection for each batch of frames |

#![forbid(unsafe_code)]

mod accepting;
mod allowance;
mod backlog;
mod busy;
mod delegated;
mod error;
mod gated;
mod inbox;
mod link;
mod links;
mod memory;
mod reader;
mod transport;
mod waiting;

pub use allowance::Allowance;
pub use backlog::{AcceptBacklog, BacklogEntry};
pub use busy::report_busy;
pub use delegated::DelegatedWrites;
pub use error::TransportError;
#[doc(hidden)]
pub use gated::Gated;
pub use links::{LinkEvent, LinkLimits, Links};
pub use memory::MemoryNetwork;
pub use transport::{Connection, FrameReceiver, FrameSender, Listener, Transport};
