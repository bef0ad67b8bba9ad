//! The data types that Atomix servers and clients exchange or store, such as IDs, log entries and messages,
//! along with their encoding.
//!
//! Applications don't normally depend on this crate directly, because the `atomix` crate re-exports the types
//! that they need.
//!
//! Every type here is plain data. The crate doesn't implement consensus or sessions, and it doesn't use
//! sockets, files, clocks or threads. Its decoders are safe to call on untrusted input: they return a value
//! or a [`DecodeError`], and never panic.
//!
//! | Module | Contents |
//! |---|---|
//! | [`ids`] | A newtype for each sort of ID |
//! | [`time`] | The local clock of a process, and cluster time |
//! | [`member`] | Cluster members and configurations |
//! | [`change`] | Membership changes, and the reasons for rejecting them |
//! | [`entry`] | Entries of the replicated log |
//! | [`durable`] | The data that a server writes to disk |
//! | [`peer`] | Raft messages between servers |
//! | [`server_message`] | Messages between servers that aren't part of Raft |
//! | [`election`] | The reasons why a new term started |
//! | [`handshake`] | The first frame that each side of a connection sends |
//! | [`access`] | Client permissions and limits |
//! | [`bootstrap`] | Messages that empty servers exchange to form a cluster |
//! | [`session`] | Log entries of the session layer |
//! | [`envelope`] | The wrapper that tells the server which resource a command is for |
//! | [`question`] | Queries that the session layer or the resource registry answers |
//! | [`introduction`] | The information that a client reports about itself |
//! | [`overview`] | Queries that list sessions, holders and waiters |
//! | [`client`] | Frames between clients and servers |
//! | [`relay`] | Frames that a server uses to relay a client's connection to another server |
//! | [`status`] | A server's status report |
//! | [`stop`] | Responses from a resource that was stopped after a panic |
//! | [`oversize`] | The substitute for a response that is too large for a frame |
//! | [`expulsion`] | What a client is told when an operator ends its session |
//! | [`setup`] | A server's version and settings |
//! | [`trouble`] | The query for resources that need an operator's attention |
//! | [`upgrade`] | Requests to hold or finish an upgrade |
//! | [`text`] | Formatting of untrusted strings for errors, logs and lists |
//! | [`digest`] | Hashes that servers use to compare their copies of a resource |
//! | [`codec`] | Frame layout and encoding |
//! | [`limits`] | The default values of all limits |
//!
//! The protocol rules behind these types are described in `docs/internals/protocol.md`.

#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

extern crate alloc;

pub mod access;
#[doc(hidden)]
pub mod address_report;
#[doc(hidden)]
pub mod advice;
#[doc(hidden)]
pub mod autopilot;
pub mod bootstrap;
pub mod change;
pub mod client;
pub mod codec;
#[doc(hidden)]
pub mod comparison;
pub mod digest;
pub mod durable;
mod effect;
pub mod election;
pub mod entry;
pub mod envelope;
pub mod expulsion;
#[doc(hidden)]
pub mod feature;
mod frame;
mod frame_buffer;
pub mod handshake;
pub mod ids;
pub mod introduction;
mod kinds;
pub mod limits;
#[doc(hidden)]
pub mod load;
#[doc(hidden)]
pub mod mark;
pub mod member;
pub mod missing_right;
#[doc(hidden)]
pub mod nameplate;
pub mod oversize;
pub mod overview;
#[doc(hidden)]
pub mod parse;
mod parts;
pub mod peer;
pub mod question;
#[doc(hidden)]
pub mod read_index;
pub mod relay;
pub mod server_message;
pub mod session;
pub mod setup;
pub mod sizes;
#[doc(hidden)]
pub mod skip;
#[doc(hidden)]
pub mod slow_call;
#[doc(hidden)]
pub mod spares;
pub mod status;
pub mod stop;
#[doc(hidden)]
pub mod tags;
pub mod text;
pub mod time;
#[doc(hidden)]
pub mod too_old;
pub mod trouble;
pub mod upgrade;

pub use codec::DecodeError;
pub use durable::{HardState, Identity, WriteBatch};
pub use effect::{Effect, HasEffect};
pub use entry::{Entry, EntryId, EntryKind};
pub use ids::{
    Address, BootNonce, ClientId, ClusterId, EntryNumber, GroupId, Incarnation, Index, InstanceId, LinkId,
    ResourceId, Round, Sequence, ServerId, SessionId, SessionKey, Term,
};
pub use member::{Configuration, Member, MemberKind};
pub use parse::ParseError;
pub use time::{ClusterTime, LocalTime};
