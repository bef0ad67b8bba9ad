//! What must hold. [`Invariant`] lists the properties, and most of them have a module with their name.
//!
//! A checker reads the history and the nodes, and changes only its own state. [`checkers`] calls those of
//! servers after each step. [`client_results`] checks what clients receive against the session model, and
//! [`liveness`] runs the world after the faults. Workloads and faults check what only they can see.

#[macro_use]
mod failure;
mod invariant;

pub(crate) mod backlog;
pub(crate) mod checkers;
pub(crate) mod client_results;
pub(crate) mod commit_durability;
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
