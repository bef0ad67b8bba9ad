//! One whole server without its environment: consensus, sessions, reads, and membership as one state machine.
//!
//! Sockets, files, threads and clocks are outside. The resources are outside too: a boxed
//! [`StateMachine`](atomix_session::StateMachine) is passed in. Two drivers feed inputs and carry out
//! outputs: the one in `atomix-server`, and the simulator in `atomix-testkit`. All decisions about Raft and
//! sessions are in here.
//!
//! [`Engine`] passes each input to the parts that it concerns. It applies no entry and answers no query itself:
//! it lends the replicated state to a [`Call`], which the driver runs. Each part does one job, and owns the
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
//! | `readiness` | whether this member has caught up, and has its vote |
//! | `disk_watch`, `elections` | whether the disk is slow or hangs, and why recent terms began |
//! | `snapshots` | own and received snapshots, the disk space that they give back, and backups for clients |
//! | `scrub`, `repair` | looking for corruption in the background, and replacing corrupt files by a snapshot |
//! | `sizes` | the size of the state, and its quota |
//! | `digests` | hashes of a program's own resources, in which the leader looks for a divergence |
//! | `checksums` | checksums of all resources, for the comparison that the leader runs in the background |
//!
//! The parts work on `node`, which holds what they share: consensus, the replicated state, the links, and the
//! outputs. `node` calls no part, and no part calls the engine. A part that needs another one gets it as an
//! argument. These modules have no state:
//!
//! | module | job |
//! |---|---|
//! | `access`, `limits` | what a client may do, and how much |
//! | `sessions` | checks before a link is attached to a session |
//! | `disk` | corrupt, full and failed disks |
//! | `overview` | sessions, holders and waiters for operators |
//! | `status` | the status for operators |
//!
//! The rules behind the decisions are in docs/internals/protocol.md.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod access;
mod audit;
mod autopilot;
mod calls;
mod checksums;
mod conditions;
mod connections;
mod digests;
mod disk;
mod disk_watch;
mod elections;
mod engine;
mod forming;
mod input;
mod interventions;
mod last_backup;
mod leader;
mod limits;
mod members;
mod node;
mod options;
mod origin;
mod output;
mod overview;
mod quotas;
mod readiness;
mod reads;
mod repair;
mod replay;
mod restore;
mod scrub;
mod sessions;
mod setup;
mod sizes;
mod snapshots;
mod stats;
mod status;
mod storage;

pub use atomix_raft::{ChunkOutcome, Role};
pub use atomix_session::Intervention;
pub use audit::AuditRecord;
pub use autopilot::AutopilotOptions;
pub use autopilot::policy::{Reason, Step};
pub use calls::{Call, Returned};
pub use disk_watch::DiskChange;
pub use engine::Engine;
pub use input::Input;
pub use interventions::InterventionReport;
pub use node::differences::Split;
pub use node::links::LinkUse;
pub use options::Options;
pub use origin::Origin;
pub use output::{Notice, Output, SpaceTask, StopReason};
pub use reads::waiting::Read;
pub use repair::Reading;
pub use replay::replay;
pub use restore::{LoadedState, RetiredState, StateLoader};
pub use scrub::{ScrubPace, ScrubStep};
pub use stats::Stats;
pub use storage::{Recovered, RecoveredLog};
