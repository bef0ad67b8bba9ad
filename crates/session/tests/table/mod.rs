//! Tests the replicated table and the leader's record of its events, by rules, reference models and the bytes
//! of snapshots.

mod commands;
mod deliveries;
mod events;
mod model;
