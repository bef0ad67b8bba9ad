//! Tests of the HTTP API, against clusters in the test's process.
#![allow(clippy::unwrap_used, reason = "tests")]

mod data;
mod events;
mod origins;
mod rights;
||||||| parent of 4f7c60a0 (Serve queues and tasks over HTTP)
mod queues;
mod support;
