//! Durable state of a server: the traits that a server writes through, and an implementation in memory for
//! tests.
//!
//! Not in here: files, threads and consensus. A storage makes no decisions. It keeps what the server writes,
//! in order, and returns it. To check an implementation of your own, run the conformance suite of
//! `atomix-testkit` against it.
//!
//! | item | what it is |
//! |---|---|
//! | [`Storage`] | identity, hard state, configuration, log and snapshots of one server |
//! | [`SnapshotWriter`] | writes a snapshot on another thread; the snapshot is visible only after it is published |
//! | [`receive`] | assembles a snapshot from the chunks that a leader sends |
//! | [`StorageReader`] | reads log ranges and snapshot chunks on another thread |
//! | [`Taken`] | collects entries up to a limit of bytes |
//! | [`may_be_a_copy`] | detects a data directory that was restored from a copy |
//! | [`load`] | reads a whole snapshot and verifies it |
//! | [`MemoryStorage`] | keeps everything in memory; survives a restart within one process |

#![forbid(unsafe_code)]

#[cfg(unix)]
mod copy;
mod error;
mod load;
mod memory;
mod receive;
mod storage;
mod taken;

pub use atomix_protocol::sizes::Space;
#[cfg(unix)]
pub use copy::may_be_a_copy;
pub use error::StorageError;
pub use load::{load, stream};
pub use memory::MemoryStorage;
pub use receive::{Received, receive};
pub use storage::{Recovered, SEAL, SnapshotWriter, Storage, StorageReader};
pub use taken::Taken;
