//! Raft state machines under full control of a test.
//!
//! A [`Cluster`] is a few Raft state machines with disks in memory. Links hold their messages until the test
//! delivers them, and the clock stands still until the test advances it. A checker compares each step with
//! the safety properties of Figure 3.2 of the Raft dissertation, and panics at a violation. A text can
//! control a cluster, with one command per line, and record the outputs:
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
pub(crate) mod text;
pub(crate) mod words;

pub(crate) use cluster::{Cluster, Settings};
pub(crate) use machine::Machine;
