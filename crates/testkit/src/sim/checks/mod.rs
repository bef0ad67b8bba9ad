//! The checks that decide whether a run passes. [`Invariant`] lists the properties that must hold, and most
//! of them have a module of the same name.
//!
//! [`checkers`] runs the checks on a server after each of its steps, and keeps the history up to date.
//! [`client_results`] compares what clients receive with the session model. [`liveness`] checks that the
//! cluster makes progress once the faults have stopped. The workloads and faults contain additional checks
//! for things that only they can observe.
//!
//! A *visitor* is an extra client that a check starts after the faults, to see whether the cluster serves it.
//!
//! To add a checker, add its invariant to `invariant.rs`, and state the condition with `check!` in a module
//! of the same name. Checkers run after every step, so examine only what that step changed. If the checker
//! examines servers, call it from `checkers.rs`. Finally, plant a bug that it catches.
//!
//! The checks have these gaps:
//!
//! - They don't know which server sent a response. Once a run has included an older server, they accept from
//!   any server that a query isn't supported.
//! - They don't look for leftover files or for disk usage that grows forever. The tests of
//!   `atomix-storage-file` check for leftover files.
//! - The crowd's reconnect storms are too short to test the 60-second limit on postponing expiry.
//! - The `core` profile doesn't test automatic recovery. A server that reads corrupt data stops, and the
//!   operator replaces a wiped one.

#[macro_use]
mod failure;
mod invariant;

pub(crate) mod backlog;
pub(crate) mod checkers;
pub(crate) mod client_results;
pub(crate) mod commit_durability;
pub(crate) mod crowd;
pub(crate) mod damage_repair;
pub(crate) mod data_integrity;
pub(crate) mod disk_recovery;
pub(crate) mod election_safety;
pub(crate) mod follower_freshness;
pub(crate) mod lasting_validity;
pub(crate) mod leader_completeness;
pub(crate) mod lease_safety;
pub(crate) mod liveness;
pub(crate) mod lock_exclusion;
pub(crate) mod log_matching;
pub(crate) mod majority_kept;
pub(crate) mod membership_safety;
pub(crate) mod monotonicity;
pub(crate) mod no_early_deadline;
pub(crate) mod no_vote_during_repair;
pub(crate) mod postponed_expiry;
pub(crate) mod revocation_liveness;
pub(crate) mod server_identity;
pub(crate) mod size_limits;
pub(crate) mod slow_calls;
pub(crate) mod slow_disk_progress;
pub(crate) mod state_machine_safety;
pub(crate) mod term_stability;
pub(crate) mod version_safety;

pub(crate) use failure::{Check, Failure, Subject, panic_message, require};
pub use invariant::Invariant;
