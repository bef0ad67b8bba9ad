//! Backing up a cluster's state, verifying backups, and restoring them as new clusters.
//!
//! | Task | Using a path | Using a stream |
//! |---|---|---|
//! | Write a backup | [`Atomix::save_backup`] | [`Atomix::back_up_to`] |
//! | Verify a backup | | [`verify`], or [`check`] if it may contain unknown resource types |
//! | Restore a backup as a new cluster | [`restore`] | [`restore_from`] |
//! | Restore a backup into a custom storage | | [`restore_into`] |
//!
//! To create a new cluster from the custom storage of a stopped server, use [`restore_between`].
//!
//! Entries that have expired since the backup remain expired. Use [`Restore`] to find out what expired, or to
//! bring those entries back.
//!
//! This example writes a backup, verifies it, and restores it into a new data directory:
//!
//! ```no_run
//! # async fn example(atomix: atomix::Atomix) -> Result<(), Box<dyn std::error::Error>> {
//! use std::fs::File;
//!
//! let index = atomix.save_backup("atomix.backup").await?.index();
//! let summary = atomix::backup::verify(File::open("atomix.backup")?, |registry| registry)?;
//! assert_eq!(summary.index(), index);
//! atomix::backup::restore_from(File::open("atomix.backup")?, "data/new", |registry| registry)?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Atomix::save_backup`]: crate::Atomix::save_backup
//! [`Atomix::back_up_to`]: crate::Atomix::back_up_to

mod aging;
mod contents;
mod destination;
mod error;
mod format;
mod locked_file;
mod own_storage;
mod restoring;
mod writing;

pub use self::aging::{Restore, Restored};
#[doc(hidden)]
pub use self::contents::Contents;
pub use self::destination::Saved;
pub use self::error::BackupError;
pub use self::format::Header;
pub use self::own_storage::{restore_between, restore_into};
pub use self::restoring::{Checked, Summary, check, restore, restore_from, verify};
#[doc(hidden)]
pub use self::writing::NotSaved;
