//! The traits through which an Atomix server stores its durable state, and an in-memory implementation for
//! tests.
//!
//! A storage backend makes no decisions. It stores what the server writes, in order, and returns it after a
//! restart. File handling, threads and consensus are implemented in other crates.
//!
//! If you implement a custom storage backend, you should run the conformance suite in `atomix-testkit`
//! against it.
//!
//! | Item | Purpose |
//! |---|---|
//! | [`Storage`] | Stores one server's identity, term, vote, configuration, log and snapshots |
//! | [`SnapshotWriter`] | Writes a snapshot on another thread, to be published later |
//! | [`receive`] | Assembles a snapshot from the chunks that a leader sends |
//! | [`StorageReader`] | Reads log ranges and snapshot chunks on another thread |
//! | [`Taken`] | Collects log entries up to a size limit |
//! | [`may_be_a_copy`] | Detects a data directory that was restored from a copy |
//! | [`load`] | Reads and verifies a whole snapshot |
//! | [`MemoryStorage`] | Keeps everything in memory, and survives a server restart within one process |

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
pub use copy::{acknowledge_copy, may_be_a_copy};
pub use error::StorageError;
pub use load::{load, stream};
pub use memory::MemoryStorage;
pub use receive::{Received, receive};
pub use storage::{Recovered, SEAL, SnapshotWriter, Storage, StorageReader};
pub use taken::Taken;
