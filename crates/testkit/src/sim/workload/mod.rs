//! What clients do.
//!
//! In profile `full`, simulated users send raw operations to a map and to locks, and [`programs`] use the real
//! handles of all resources. In profile `core`, [`proposals`] go straight to Raft.

pub(crate) mod application;
pub(crate) mod contender;
pub(crate) mod guarded_file;
pub(crate) mod operation;
pub(crate) mod programs;
pub(crate) mod proposals;
pub(crate) mod raw_bytes;
pub(crate) mod requests;
pub(crate) mod watcher;
