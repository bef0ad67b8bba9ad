//! The server side of sessions.
//!
//! Every voter and standby applies the log to its session `table`, which passes commands on to the
//! `state_machine`. The leader also tracks when it last heard from each session (`liveness`) and which events
//! it has sent (`deliveries`). Those two records aren't replicated.

pub(crate) mod access;
pub mod deliveries;
pub(crate) mod digests;
pub(crate) mod interventions;
pub(crate) mod levels;
pub mod liveness;
pub(crate) mod participants;
pub(crate) mod sizes;
mod snapshot_source;
pub(crate) mod stand_in;
pub(crate) mod state_machine;
pub mod table;
mod tally;
pub(crate) mod timers;
