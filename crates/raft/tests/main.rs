//! Tests of consensus, with one server or a few. `support` has their clocks, links, disks and checker.

#![expect(clippy::unwrap_used, reason = "a test fails where something is not there")]

mod directed;
mod disk;
mod known_bugs;
mod leadership;
mod membership;
mod paper;
mod random;
mod scenarios;
mod snapshots;
mod support;
