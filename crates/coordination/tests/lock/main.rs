//! Tests the public API of locks over a loopback session, which needs neither a cluster nor an async runtime.

#![allow(clippy::unwrap_used, reason = "a test that can't go on fails")]

mod drops;
mod guards;
mod revocations;
mod scenarios;
mod support;
mod unconfirmed;
