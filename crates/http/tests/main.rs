//! Tests of the HTTP API, against clusters in the test's process.
#![allow(clippy::unwrap_used, reason = "tests")]

mod data;
mod events;
mod origins;
mod rights;
mod queues;
||||||| parent of 492845bd (Test the HTTP server and its certificates, describe it, and measure it)
mod server;
mod support;
