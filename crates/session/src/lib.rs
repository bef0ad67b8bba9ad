//! Client sessions on top of the replicated log. A session ensures that each command takes effect at most
//! once, even if it is resent, and that responses and events arrive in order.
//!
//! Resources use this crate through two traits: they implement [`StateMachine`] on the servers, and call
//! [`Session`] in the client.
//!
//! The crate contains both ends of a session, in its `server` and `client` source folders. Every server keeps
//! the replicated session [`table`], and the leader additionally tracks [`liveness`] and event
//! [`deliveries`]. The client's end is the [`core`]. Having both ends in one crate lets tests join them with
//! an unreliable connection, without running a cluster.
//!
//! The crate doesn't implement consensus, and it doesn't use sockets, files, threads, clocks or an async
//! runtime.
//!
//! Comments and tests in the source refer to protocol rules by short codes, which are listed in
//! `docs/internals/protocol.md`.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod client;
mod server;

pub use client::completion::Completion;
pub use client::core;
#[doc(hidden)]
pub use client::held_back::HeldBack;
pub use client::locals::{ClosingDelay, Locals};
#[doc(hidden)]
pub use client::marks;
pub use client::outcome::{NotDone, Outcome, SessionError};
pub use client::recovery::{
    CallKind, ClientState, Guard, GuardOrigin, RecoveringSession, RecoveryPolicy, Renewal, Renewing,
};
pub use client::session::{EventSink, Session, SessionEnd, SessionState, Subscription, Task};
pub use client::shared::{Clock, CoreSession, Due, SharedCore};
pub use server::access::{Access, Action, Scope, Usage};
pub use server::digests::Digests;
pub use server::interventions::Intervention;
pub use server::levels::{CLIENTS, EVENT_ROOM, KindLevel, LEADERSHIPS, Levels, TRANSACTIONS};
pub use server::participants::{FAILING, Participants, Participation, ResourceParticipants, Since};
pub use server::sizes::{
    Growth, JournalGauges, Measured, Measurement, QueueGauges, QueuePage, ReaderGauges, Sizes,
};
#[doc(hidden)]
pub use server::stand_in::StandIn;
pub use server::state_machine::{
    Context, Publication, Published, QueryContext, RestoreError, Savepoint, Slice, SnapshotSource,
    StateMachine,
};
pub use server::timers::{TimerId, Timers};
pub use server::{deliveries, liveness, table};
