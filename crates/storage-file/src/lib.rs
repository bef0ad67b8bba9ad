//! A storage backend that keeps an Atomix server's identity, term, vote, log and snapshots in the files of
//! one directory.
//!
//! The main type is [`FileStorage`], which accesses files only through the small [`Disk`] trait. This crate
//! contains no consensus logic and needs no async runtime.
//!
//! The log is append-only, so even a truncation is written as a new record and erases nothing. The page
//! `docs/internals/storage-format.md` describes the files, the order in which changes become durable, and
//! recovery.
//!
//! ```
//! use atomix_protocol::{Identity, Incarnation, WriteBatch};
//! use atomix_storage::Storage;
//! use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("data");
//! let options = FileOptions { segment_bytes: 64 << 10 };
//! let mut storage = FileStorage::open(Box::new(FolderDisk::open(path)?), options)?;
//! let found = storage.recover(&mut |entry| println!("{entry:?}"))?;
//! assert_eq!(found.identity, None);
//! let identity = Some(Identity { incarnation: Incarnation(7) });
//! storage.write(&WriteBatch { identity, ..WriteBatch::default() })?;
//! # Ok(())
//! # }
//! ```
//!
//! The source code is organized as follows:
//!
//! | Module | Purpose |
//! |---|---|
//! | `storage` | [`FileStorage`], which combines the log and the snapshots |
//! | `options` | [`FileOptions`] |
//! | `manifest` | Stores two copies of the identity, term, vote and configuration |
//! | `log` | Appends batches to the log, starts new segments and compacts old ones |
//! | `mark` | Maintains the file that records how far the log was synced |
//! | `spares` | Manages the spare segment file, and the reserve for when the disk is full |
//! | `batch` | Encodes a batch as bytes |
//! | `recovery` | Interprets the files after a crash or corruption, without changing them |
//! | `snapshot` | Writes, publishes and verifies snapshot files |
//! | `reader` | Reads log ranges and snapshot chunks on another thread |
//! | `scrub` | Verifies all of a running server's files in small steps |
//! | `catalog` | Keeps an in-memory index of the positions of log entries |
//! | `window` | Reads segments one record at a time |
//! | `format` | Defines the headers of segments, records and marks |
//! | `names` | Defines the file names |
//! | `disk` | [`Disk`], the interface to a directory |
//! | `folder` | [`FolderDisk`], a real directory, and [`UnfinishedDirectory`], the target of a restore |
//! | `read_only` | [`ReadOnlyStorage`], the source of a restore |
//! | [`inspect`] | Reports a data directory's contents and any corruption, without changing it |

#![deny(unsafe_code)]

#[cfg(not(unix))]
compile_error!("data directories need Linux or another Unix system");

mod batch;
mod catalog;
mod disk;
mod folder;
mod format;
pub mod inspect;
mod log;
mod manifest;
mod mark;
mod names;
mod options;
mod read_only;
mod reader;
mod recovery;
mod scrub;
mod set_aside;
mod snapshot;
mod spares;
mod storage;
mod verifying;
mod version_mark;
mod volume;
mod window;

pub use disk::Disk;
pub use folder::{FolderDisk, UnfinishedDirectory};
pub use names::is_reserved;
pub use options::FileOptions;
pub use read_only::ReadOnlyStorage;
pub use storage::FileStorage;
