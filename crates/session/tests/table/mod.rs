//! Tests the replicated session table and the leader's tracking of event delivery.

mod commands;
mod deliveries;
mod events;
mod model;
