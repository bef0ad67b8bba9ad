//! Bugs of other Raft implementations, each as the history that revealed it. The numbers are those of their
//! issue trackers. docs/internals/known-bugs.md has the complete list, and names the tests in other places.
//!
//! A `Machine` is one server. The test plays the other servers.

mod commit;
mod disk;
mod log;
mod reads;
mod votes;
