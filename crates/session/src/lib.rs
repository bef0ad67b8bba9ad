//! Client sessions on top of the replicated log: each command takes effect once, and replies and events
//! arrive in order.
//!
//! The crate holds both ends of a session, in the folders `server` and `client`. Servers keep the replicated
//! [`table`], and the leader adds its own [`liveness`] and [`deliveries`]. The client's part is the [`core`].
//! With both ends in one crate, tests can join them by an unreliable link, without a cluster.
//!
//! A resource implements [`StateMachine`] on the servers and uses [`Session`] in the client.
//! The crate has no consensus, sockets, files, threads, clocks or runtime.
//!
//! Comments and tests name some rules by a code such as S3. `docs/internals/protocol.md` lists them.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod client;
mod server;

pub use client::completion::Completion;
pub use client::core;
pub use client::locals::Locals;
#[doc(hidden)]
pub use client::marks;
pub use client::outcome::{NotDone, Outcome, SessionError};
#[expect(deprecated, reason = "released name")]
pub use client::recovery::Sessions;
pub use client::recovery::{
    CallKind, ClientState, Guard, GuardOrigin, RecoveringSession, RecoveryPolicy, Renewal, Renewing,
};
pub use client::session::{EventSink, Session, SessionEnd, SessionState, Subscription, Task};
pub use client::shared::{Clock, CoreSession, Due, SharedCore};
pub use server::access::{Access, Action, Scope, Usage};
pub use server::digests::Traced;
pub use server::interventions::Intervention;
pub use server::levels::{CLIENTS, EVENT_ROOM, KindLevel, LEADERSHIPS, Levels, TRANSACTIONS};
pub use server::participants::{FAILING, Participants, Participation, ResourceParticipants, Since};
pub use server::sizes::{Growth, Measured, Measurement, QueueGauges, QueuePage, Sizes};
#[doc(hidden)]
pub use server::stand_in::StandIn;
pub use server::state_machine::{
    Context, Publication, Published, QueryContext, RestoreError, Savepoint, Slice, SnapshotSource,
    StateMachine,
};
pub use server::timers::{TimerId, Timers};
pub use server::{deliveries, liveness, table};
