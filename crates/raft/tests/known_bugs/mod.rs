//! Regression tests that replay the histories that exposed bugs in other Raft implementations.
//!
//! Issue numbers refer to those projects' trackers. `README.md` has the complete list, including the bugs
//! that are tested elsewhere.
//!
//! Tests that use a `Machine` run one real server and play the other servers themselves.

mod commit;
mod disk;
mod log;
mod reads;
mod votes;
