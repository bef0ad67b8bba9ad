//! Fixtures that give a test full control over Raft state machines.
//!
//! A [`Cluster`] is a few Raft state machines with in-memory disks. Messages remain queued until the test
//! delivers them, and time passes only when the test advances it. A checker verifies each step against the
//! safety properties in Figure 3.2 of the Raft dissertation, and panics on a violation. You can also drive a
//! cluster from a scenario script, which has one command per line followed by the expected output:
//!
//! ```text
//! servers 3
//! campaign 1
//! ----
//! 1 is pre-candidate in term 0
//! 1 -> 2 PreVote term 1, last 0@0
//! ...
//! ```
//!
//! [`text`] lists the commands. A [`Machine`] is a single server, and the test plays all others.

mod checker;
mod cluster;
mod elections;
mod machine;
pub(crate) mod members;
mod render;
mod server;
mod steps;
pub(crate) mod text;
pub(crate) mod words;

pub(crate) use cluster::{Cluster, Settings};
pub(crate) use machine::Machine;
pub(crate) use steps::Step;
