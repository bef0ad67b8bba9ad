//! Checkers.

#[macro_use]
mod failure;

pub(crate) mod checkers;
pub(crate) mod client_results;
pub(crate) mod disk_recovery;
pub(crate) mod follower_freshness;
pub(crate) mod lock_exclusion;
pub(crate) mod membership_safety;
pub(crate) mod no_early_deadline;
pub(crate) mod state_machine_safety;

pub(crate) use failure::{Broken, Check, Subject, hold, said};
