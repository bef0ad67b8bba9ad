//! One whole server without its environment: consensus, sessions, reads, and membership as one state machine.
//!
//! Sockets, files, threads and clocks are outside. The resources are outside too: a boxed
//! [`StateMachine`](atomix_session::StateMachine) is passed in. Two drivers feed inputs and carry out
//! outputs: the one in `atomix-server`, and the simulator in `atomix-testkit`. All decisions about Raft and
//! sessions are in here.
//!
//! [`Engine`] passes each input to the parts that it concerns. It applies no entry and answers no query itself:
//! it lends the replicated state to a [`StateMachineCall`], which the driver runs. Each part does one job, and owns the
//! state for it:
//!
//! | part | job |
//! |---|---|
//! | `connections` | dialling, handshakes, relays for clients, and closing links that are dead or no longer allowed |
//! | `forming` | forming a cluster, joining one, and checking that the directory belongs to it |
//! | `members` | changes of the configuration, of the leader, and of members' addresses |
//! | `autopilot` | the roles of servers that have started from seeds, and this server's graceful stop |
//! | `leader` | sessions, commands and events; it exists for one term, and only while this server leads |
//! | `calls` | whose entry or query gets the replicated state next, and calls that are slow or hang |
//! | `reads` | queries, and links that only read |
//! | `admission` | what a client may do, and how much: rights, limits, the size of the state and its quotas |
//! | `disk` | slow, full and failed disks, the scrub that looks for corruption, and the repair by a snapshot |
//! | `snapshots` | own and received snapshots, the disk space that they give back, backups and restores |
//! | `copies` | digests and checksums of resources, in which the leader looks for a divergence |
//! | `reports` | for operators: status, readiness, counters, audit log, holders, and why recent terms began |
//!
//! The parts work on `node`, which holds what they share: consensus, the replicated state, the links, and the
//! outputs. `node` calls no part, and no part calls the engine. A part that needs another one gets it as an
//! argument. `legacy` chooses the refusals for clients of earlier releases.
//!
//! The rules behind the decisions are in docs/internals/protocol.md.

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
mod legacy;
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
pub use crate::snapshots::replay::replay;
pub use crate::snapshots::restore::{LoadedState, RetiredState, StateLoader};
pub use atomix_raft::{ChunkOutcome, Role};
pub use atomix_session::Intervention;
