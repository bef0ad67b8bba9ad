//! The version mark, which prevents servers older than 0.1.3 from using an upgraded cluster's data (M13).
//!
//! Those versions accept a committed feature even if they don't know it, and would then keep applying entries
//! in the old way. An upgrade from them therefore enables [`Feature::Mark`] first, and all later snapshots
//! use a format that those versions reject. The built-in storage backends watch for both the entry and such a
//! snapshot. Before writing either one, they store a marker that makes those versions reject the data
//! directory.

use crate::durable::WriteBatch;
use crate::entry::{Entry, EntryKind};
use crate::feature::Feature;
use crate::session::{RAISE_LEVEL, SessionEntry};

/// The first bytes of a snapshot that has the version mark. They encode the name and version of the
/// snapshot's first part.
pub const SNAPSHOT_HEAD: &[u8; 11] = b"\x08sessions\x03\x00";

/// Returns `true` if a batch contains the log entry that enables the version mark, which locks out servers
/// older than 0.1.3.
#[must_use]
pub fn is_in_batch(batch: &WriteBatch) -> bool {
    batch.entries.iter().any(is_entry)
}

/// Returns `true` if `entry` enables the version mark, which locks out servers older than 0.1.3.
#[must_use]
pub fn is_entry(entry: &Entry) -> bool {
    entry.kind == EntryKind::Session
        && entry.payload.first() == Some(&RAISE_LEVEL)
        && matches!(SessionEntry::decode(&entry.payload), Ok(SessionEntry::RaiseLevel(raise)) if raise.kind == Feature::Mark.name())
}

/// Returns `true` if the snapshot that starts with `head` has the version mark, which locks out servers older
/// than 0.1.3.
#[must_use]
pub fn is_in_snapshot(head: &[u8]) -> bool {
    head.starts_with(SNAPSHOT_HEAD)
}
