//! Stores all data of one server in one redb database file. It shows that the storage can be replaced.
//!
//! Not in here: consensus, and a log format of its own. Each batch is one transaction, so a crash leaves a
//! batch complete or not at all. redb takes care of torn writes, the order of writes, and checksums of pages.
//! This crate adds what redb leaves to its users:
//!
//! - **Two-phase commits.** With a one-phase commit, redb takes a corrupt page of the newest transaction for
//!   a crash, and silently returns to the previous transaction. An acknowledged write would be lost. With two
//!   phases, redb reports the corruption.
//! - **Verification.** redb verifies every page when it opens the file, but not when it reads a page later.
//!   So each value also has a CRC, and corrupt values are never returned. A running server replaces a corrupt
//!   entry or snapshot by a new snapshot. A read that the device refuses is final, like a failed write.
//! - **Full disks.** redb accepts nothing after an I/O error. This crate then opens the file again; the
//!   interrupted transaction has no effect. It also keeps some space in reserve.
//!
//! It is slower than the file log, because a commit rewrites pages from leaf to root and syncs twice. Opening
//! reads the whole file.
//!
//! | module | what it holds |
//! |---|---|
//! | `storage` | [`RedbStorage`], which the storage thread uses |
//! | `recovery` | finds out after a start what the database contains, and what is corrupt |
//! | `snapshot` | writes and publishes snapshots |
//! | `reader` | reads log ranges and parts of snapshots on another thread |
//! | `tables` | the tables and the encoding of their values |
//! | `database` | transactions, and opening the database again after an error |
//! | `tracked_file` | the file as redb uses it; remembers the first error |
//! | `directory` | the data directory with its lock and its reserve |
//! | `options` | [`RedbOptions`] |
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
