//! Tests consensus with single servers and small clusters. `support` provides their simulated clocks, network
//! and disks, and a safety checker.

#![expect(clippy::unwrap_used, reason = "a test fails where something is not there")]

mod directed;
mod disk;
mod known_bugs;
mod leadership;
mod membership;
mod paper;
mod random;
mod scenarios;
mod search;
mod snapshots;
mod support;
