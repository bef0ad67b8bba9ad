//! Ordered frames of bytes between addresses: the traits through which Atomix sends, a network within one
//! process, and a driver for many connections.
//!
//! Not in here: Raft, sessions and encodings. A transport moves whole byte strings, in order, until the
//! connection ends. To check an implementation of your own, run the conformance suite of `atomix-testkit`
//! against it.
//!
//! | item | what it is |
//! |---|---|
//! | [`Transport`], [`Listener`] | connect, and accept connections |
//! | [`Connection`], [`FrameSender`], [`FrameReceiver`] | one connection and its two halves |
//! | [`report_busy`], [`AcceptBacklog`] | tell client and server that handshakes must wait |
//! | [`MemoryNetwork`] | a network within one process |
//! | [`Links`] | many connections by number, with one flush per connection and batch |

#![forbid(unsafe_code)]

mod accepting;
mod allowance;
mod backlog;
mod busy;
mod delegated;
mod error;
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
pub use links::{LinkEvent, LinkLimits, Links};
pub use memory::MemoryNetwork;
pub use transport::{Connection, FrameReceiver, FrameSender, Listener, Transport};
