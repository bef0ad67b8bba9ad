//! What runs on a server.
//!
//! Every replica applies the log to the `table` of sessions, which passes commands on to the `state_machine`.
//! Only the leader keeps `liveness` and `deliveries`. They are not replicated.

pub(crate) mod access;
pub mod deliveries;
pub(crate) mod digests;
pub(crate) mod interventions;
pub(crate) mod levels;
pub mod liveness;
pub(crate) mod participants;
pub(crate) mod sizes;
pub(crate) mod stand_in;
pub(crate) mod state_machine;
pub mod table;
mod tally;
pub(crate) mod timers;
