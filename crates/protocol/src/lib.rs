//! The data that Atomix servers and clients exchange or store: identifiers, log entries, messages and their
//! encoding.
//!
//! Every type is plain data. The crate has no consensus, sessions, sockets, files, clocks or threads.
//! Decoders accept any input: bytes from outside become a value or a [`DecodeError`], never a panic.
//!
//! | module | contents |
//! |---|---|
//! | [`ids`] | a newtype for each kind of identifier |
//! | [`time`] | the clock of one process, and cluster time |
//! | [`member`] | member records and configurations |
//! | [`change`] | membership changes, and the reasons to refuse them |
//! | [`entry`] | one entry of the replicated log |
//! | [`durable`] | what a server writes to disk |
//! | [`peer`] | messages between servers |
//! | [`election`] | why a term began |
//! | [`handshake`] | the first frame in each direction |
//! | [`access`] | rights and limits of clients |
//! | [`bootstrap`] | messages that form a cluster of empty servers |
//! | [`session`] | log entries of the session layer |
//! | [`envelope`] | how a command names its resource |
//! | [`question`] | queries that the session layer or the registry answers |
//! | [`introduction`] | what a client reports of itself |
//! | [`overview`] | queries for sessions, holders and waiters |
//! | [`client`] | frames between clients and servers |
//! | [`relay`] | frames with which a server relays a client to another one |
//! | [`status`] | the status report of a server |
//! | [`stop`] | replies of a resource that has stopped after a panic |
//! | [`oversize`] | what replaces a reply that fits no frame |
//! | [`expulsion`] | what a client learns when an operator takes its session away |
//! | [`setup`], [`trouble`] | what operators ask: a server's version and settings, and resources that need them |
//! | [`upgrade`] | how operators hold and finish an upgrade |
//! | [`text`] | text from outside in errors, logs and lists |
//! | [`digest`] | hashes by which servers compare their copies of a resource |
//! | [`codec`] | frame layout and encoding |
//! | [`limits`] | default values of all limits |
//!
//! `docs/internals/protocol.md` has the rules behind these types, each with a code.

#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

extern crate alloc;

pub mod access;
#[doc(hidden)]
pub mod autopilot;
#[doc(hidden)]
pub mod backup_report;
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
mod parts;
pub mod peer;
pub mod question;
#[doc(hidden)]
pub mod read_index;
pub mod relay;
pub mod session;
pub mod setup;
pub mod sizes;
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
pub mod trace;
pub mod trouble;
pub mod upgrade;

pub use codec::DecodeError;
pub use durable::{HardState, Identity, WriteBatch};
pub use effect::{Effect, HasEffect};
pub use entry::{Entry, EntryId, EntryKind};
pub use ids::{
    Address, BootNonce, ClientId, ClusterId, GroupId, Incarnation, Index, InstanceId, LinkId, ResourceId,
    Round, Sequence, ServerId, SessionId, SessionKey, Term,
};
pub use member::{Configuration, Member, MemberKind};
pub use time::{ClusterTime, LocalTime};
