//! The logic of an Atomix server, including consensus, sessions, reads and membership, as one state machine.
//!
//! This crate makes all decisions about Raft and sessions, but it uses no sockets, files, threads or clocks.
//! Instead, a *driver* passes inputs to the [`Engine`] and carries out its outputs. The real driver is in
//! `atomix-server`, and the simulator in `atomix-testkit` is a second one. Resources are also defined
//! elsewhere, and are passed in as a boxed [`StateMachine`](atomix_session::StateMachine).
//!
//! The engine doesn't apply entries or run queries itself. It lends the replicated state to a
//! [`StateMachineCall`], which the driver runs.
//!
//! The engine is divided into *parts*, and routes each input to the parts that need it. Each part has one
//! job, and owns the state for that job:
//!
//! | Part | Job |
//! |---|---|
//! | `connections` | Handles dialing, handshakes and relays, and closes dead or forbidden connections. |
//! | `forming` | Forms or joins a cluster, and checks that the data directory belongs to that cluster. |
//! | `members` | Handles membership changes, leadership transfers and changes to members' addresses. |
//! | `autopilot` | Assigns roles to servers that were started from seeds, and stops this server gracefully. |
//! | `leader` | Handles sessions, commands and events. It exists for one term of leadership. |
//! | `calls` | Decides which entry or query gets the replicated state next, and detects slow or hung calls. |
//! | `reads` | Handles queries and read-only connections. |
//! | `admission` | Enforces permissions, per-client limits and quotas, and tracks the size of the state. |
//! | `disk` | Handles slow, full and failed disks, and finds and repairs corrupt files. |
//! | `snapshots` | Takes and installs snapshots, reclaims disk space, and handles backups and restores. |
//! | `copies` | Hashes this server's copies of resources, so that the leader can detect divergence. |
//! | `reports` | Reports status, readiness, counters, audit records, holders and the causes of elections. |
//!
//! The parts share the `node` module, which holds the Raft instance, the replicated state, the connections
//! and the pending outputs. Apart from a few read-only helper functions, `node` doesn't call the parts, and
//! the parts never call the engine. If one part needs another, the engine passes it in as an argument.
//!
//! In identifiers, a connection is called a *link*.
//! Codes such as (D4) refer to the protocol rules in docs/internals/protocol.md.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod admission;
mod autopilot;
mod calls;
mod connections;
mod copies;
mod disk;
mod engine;
mod forming;
mod input;
mod leader;
mod members;
mod node;
mod options;
mod output;
mod reads;
mod reports;
mod snapshots;

pub use crate::admission::origin::Origin;
pub use crate::autopilot::AutopilotOptions;
pub use crate::autopilot::departure::KeptVote;
pub use crate::autopilot::policy::{Reason, Step};
pub use crate::calls::{Returned, StateMachineCall};
pub use crate::disk::repair::Reading;
pub use crate::disk::scrub::{ScrubPace, ScrubStep};
pub use crate::disk::storage::{Recovered, RecoveredLog};
pub use crate::disk::watch::DiskChange;
pub use crate::engine::Engine;
pub use crate::input::Input;
pub use crate::node::differences::Split;
pub use crate::node::links::LinkUse;
pub use crate::options::Options;
pub use crate::output::{Notice, Output, SpaceTask, StopReason};
pub use crate::reads::waiting::Read;
pub use crate::reports::audit::AuditRecord;
pub use crate::reports::interventions::InterventionReport;
pub use crate::reports::stats::Stats;
pub use crate::snapshots::replay::{replay, skip_time};
pub use crate::snapshots::restore::{LoadedState, RetiredState, StateLoader};
pub use atomix_raft::{ChunkOutcome, Role};
pub use atomix_session::Intervention;
