//! The checks that decide whether a run passes. [`Invariant`] lists the properties that must hold, and most
//! of them have a module of the same name.
//!
//! [`checkers`] runs the checks on a server after each of its steps, and keeps the history up to date.
//! [`client_results`] compares what clients receive with the session model. [`liveness`] checks that the
//! cluster makes progress once the faults have stopped. The workloads and faults contain additional checks
//! for things that only they can observe.
//!
//! A *visitor* is an extra client that a check starts after the faults, to see whether the cluster serves it.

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
