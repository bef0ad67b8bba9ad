//! A storage backend that keeps all of an Atomix server's data in a single redb database file.
//!
//! This crate demonstrates that you can replace the default file storage. It is slower than the file storage,
//! because each commit rewrites pages from leaf to root and syncs twice, and because opening the database
//! reads the whole file.
//!
//! Unlike the file storage, it doesn't keep space free for the next snapshot, so you must set a quota that
//! fits the volume.
//!
//! ```
//! use atomix_protocol::{Identity, Incarnation, WriteBatch};
//! use atomix_storage::Storage;
//! use atomix_storage_redb::{RedbOptions, RedbStorage};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("data");
//! let mut storage = RedbStorage::open(path, RedbOptions::default())?;
//! let found = storage.recover(&mut |entry| println!("{entry:?}"))?;
//! assert_eq!(found.identity, None);
//! let identity = Some(Identity { incarnation: Incarnation(7) });
//! storage.write(&WriteBatch { identity, ..WriteBatch::default() })?;
//! # Ok(())
//! # }
//! ```
//!
//! # Design
//! This crate has no log format of its own, and no consensus logic. Each batch is one transaction, so after a
//! crash a batch is either completely stored or not stored at all. redb handles torn writes, write ordering
//! and page checksums. This crate adds the protections that redb leaves to its users:
//!
//! - **Two-phase commits.** With one-phase commits, redb would mistake a corrupt page in the newest
//!   transaction for a crash and silently roll back to the previous transaction, which would lose an
//!   acknowledged write. With two-phase commits, redb reports the corruption.
//! - **Verification on every read.** redb verifies all pages when it opens the file, but not when it reads a
//!   page later. This crate therefore stores a CRC with each value, and never returns a corrupt value. A
//!   running server replaces a corrupt entry or snapshot with a new snapshot. A read that fails on the device
//!   is fatal, like a failed write.
//! - **Recovery from a full disk.** After an I/O error, redb rejects all further operations, so this crate
//!   reopens the file. The interrupted transaction may have been committed anyway, so the next write removes
//!   any log entries that it added. This crate also keeps some disk space in reserve.
//!
//! The source code is organized as follows:
//!
//! | Module | Purpose |
//! |---|---|
//! | `storage` | [`RedbStorage`], which the server's storage thread uses |
//! | `recovery` | Determines at startup what the database contains and what is corrupt |
//! | `snapshot` | Writes and publishes snapshots |
//! | `reader` | Reads log ranges and snapshot chunks on another thread |
//! | `tables` | Defines the tables and the encoding of their values |
//! | `database` | Runs transactions, and reopens the database after an error |
//! | `tracked_file` | Wraps the file that redb uses, and remembers the first error |
//! | `directory` | Manages the data directory, its lock and its reserved space |
//! | `options` | [`RedbOptions`] |

#![forbid(unsafe_code)]

mod database;
mod directory;
mod options;
mod reader;
mod recovery;
mod snapshot;
mod storage;
mod tables;
#[cfg(test)]
mod tests;
mod tracked_file;
mod version_mark;

pub use options::RedbOptions;
pub use storage::RedbStorage;
