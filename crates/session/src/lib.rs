//! Client sessions on top of the replicated log: each command takes effect once, and replies and events
//! arrive in order.
//!
//! The crate holds both ends of a session. Servers keep the replicated [`table`], and the leader adds its own
//! [`liveness`] and [`deliveries`]. The client's part is the [`core`]. With both ends in one crate, tests can
//! join them by an unreliable link, without a cluster.
//!
//! A resource implements [`StateMachine`] on the servers and uses [`Session`] in the client.
//! The crate has no consensus, sockets, files, threads, clocks or runtime.
//!
//! | module | contents |
//! |---|---|
//! | `state_machine` | the replicated state machine: [`StateMachine`], its context and its snapshot |
//! | `access` | the part of a state machine that knows what clients may do: [`Access`] |
//! | `timers` | timers of the state machine, on cluster time |
//! | `traced` | the part of a state machine that servers compare: [`Traced`] |
//! | [`table`] | replicated state: open sessions, the last command of each, kept replies and events |
//! | [`liveness`] | the leader's record of silent sessions, which it expires |
//! | [`deliveries`] | the leader's record of events sent and acknowledged |
//! | [`core`] | the client: commands, queries, events, keep-alives and the search for the leader |
//! | `session` | the interface for resource handles: [`Session`] |
//! | `completion` | the future of a command or query: [`Completion`] |
//! | `sessions` | a client that opens a new session when the last one has ended: [`Sessions`] |
//! | `locals` | values that the handles of one client share: [`Locals`] |
//! | `shared` | the client core behind a lock: [`SharedCore`], [`CoreSession`] |
//! | `levels` | the operations of each resource kind that all servers support |
//! | `outcome` | results of commands and queries |
//!
//! Comments and tests name some rules by a code such as S3. `docs/internals/protocol.md` lists them.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod access;
mod completion;
pub mod core;
pub mod deliveries;
mod levels;
pub mod liveness;
mod locals;
mod outcome;
mod session;
mod sessions;
mod shared;
mod state_machine;
pub mod table;
mod tally;
mod timers;
mod traced;

pub use access::{Access, Action, Scope, Usage};
pub use completion::Completion;
pub use levels::{EVENT_ROOM, KindLevel, LEADERSHIPS, Levels};
pub use locals::Locals;
pub use outcome::{NotDone, Outcome, SessionError};
pub use session::{EventSink, Session, SessionEnd, SessionState, Subscription, Task};
pub use sessions::{CallKind, ClientState, Guard, GuardOrigin, Patience, Renewal, Renewing, Sessions};
pub use shared::{Clock, CoreSession, Due, SharedCore};
pub use state_machine::{
    Context, Publication, Published, QueryContext, RestoreError, Savepoint, Slice, SnapshotSource,
    StateMachine,
};
pub use timers::{TimerId, Timers};
pub use traced::Traced;
