//! Tests the HTTP API against clusters that run inside the test process.
#![allow(clippy::unwrap_used, reason = "tests")]

mod dashboard;
mod data;
mod deadlines;
mod events;
mod exposure;
mod holding;
#[cfg(feature = "http2")]
mod http2;
mod idempotency;
mod journals;
mod numbered_writes;
mod numbers;
mod operators;
mod options;
mod ordinary_clients;
mod origins;
mod processes;
mod queues;
mod rate_limiters;
mod rights;
mod schedules;
mod second_occurrence;
mod server;
mod sets;
mod support;
mod tags;
mod transactions;
mod viewing;
mod wire_texts;
