//! Stores identity, hard state, log and snapshots of one server in the files of one directory.
//!
//! Not in here: consensus, a runtime and clocks. All file access goes through the small [`Disk`] trait. The
//! log is append-only: a truncation is a record of its own and erases nothing.
//! `docs/internals/storage-format.md` describes the files, the order of durable steps, and recovery.
//!
//! | module | what it holds |
//! |---|---|
//! | `storage` | [`FileStorage`], which combines log and snapshots |
//! | `options` | [`FileOptions`] |
//! | `manifest` | identity, hard state and configuration, in two copies |
//! | `log` | the writer of the log: appends batches, starts segments, compacts |
//! | `mark` | the file that records how far the log was synced |
//! | `spares` | segment files outside the log: a spare one, and the reserve for a full disk |
//! | `batch` | the bytes of a batch |
//! | `recovery` | decides what the files mean after a crash or corruption, without changing them |
//! | `snapshot` | writes, publishes and verifies snapshot files |
//! | `reader` | reads log ranges and parts of snapshots on another thread |
//! | `scrub` | verifies all files of a running server in small steps |
//! | `catalog` | an index in memory of the positions of log entries |
//! | `window` | reads segments record by record |
//! | `format` | headers of segments, records and marks |
//! | `names` | names of the files |
//! | `disk` | [`Disk`], the interface to a directory |
//! | `folder` | [`FolderDisk`], a real directory; [`UnfinishedDirectory`], one that a restore fills |
//! | `read_only` | [`ReadOnlyStorage`], the source of a restore |
//! | [`inspect`] | reports content and corruption of a data directory, without changing it |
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
