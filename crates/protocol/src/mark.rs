//! The mark that keeps versions before 0.1.3 away from a state (M13).
//!
//! These versions accept each committed feature, known or not, and would then apply entries in the old way.
//! So the first entry that finishes an upgrade from them is the feature [`Feature::Mark`]. Each later snapshot
//! has a form that they refuse. The built-in storages look for both, and first store something that these
//! versions refuse too.

use crate::durable::WriteBatch;
use crate::entry::{Entry, EntryKind};
use crate::feature::Feature;
use crate::session::{RAISE_LEVEL, SessionEntry};

/// The first bytes of a snapshot that has the mark: the name and the version of its first part.
pub const SNAPSHOT_HEAD: &[u8; 11] = b"\x08sessions\x03\x00";

/// Returns whether a batch has the entry of the mark.
#[must_use]
pub fn is_in_batch(batch: &WriteBatch) -> bool {
    batch.entries.iter().any(is_entry)
}

/// Returns whether this is the entry of the mark.
#[must_use]
pub fn is_entry(entry: &Entry) -> bool {
    entry.kind == EntryKind::Session
        && entry.payload.first() == Some(&RAISE_LEVEL)
        && matches!(SessionEntry::decode(&entry.payload), Ok(SessionEntry::RaiseLevel(raise)) if raise.kind == Feature::Mark.name())
}

/// Returns whether the snapshot that begins with these bytes has the mark.
#[must_use]
pub fn is_in_snapshot(head: &[u8]) -> bool {
    head.starts_with(SNAPSHOT_HEAD)
}
