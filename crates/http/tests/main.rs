//! Tests of the HTTP API, against clusters in the test's process.
#![allow(clippy::unwrap_used, reason = "tests")]

mod dashboard;
mod data;
mod events;
mod holding;
mod idempotency;
mod operators;
mod origins;
mod queues;
mod rights;
mod server;
mod support;
mod transactions;
