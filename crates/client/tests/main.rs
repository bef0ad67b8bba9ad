//! Tests the client's driver against scripted servers.

mod batching;
mod cancel;
mod client;
mod clusters;
mod deadlines;
mod events;
mod manage;
mod second_occurrence;
mod support;
