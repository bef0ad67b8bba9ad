//! Reads the entries of a serialized table for an export. This code depends on the order of the fields in
//! [`Table`](super::Table).

use std::iter;

use atomix_resource::fencing::Fences;
use atomix_resource::{ClusterTime, RestoreError, Stored};
use bytes::Bytes;

use super::publishing::Watches;
use crate::map::table::op::Entry;

/// An entry's key, value and deadline.
type StoredEntry = (Bytes, Bytes, Option<ClusterTime>);

/// Returns an iterator over the entries of a serialized table, sorted by key. Each item consists of the key,
/// the value and the expiry time, if there is one.
///
/// # Errors
/// Fails if the stored bytes aren't a valid table.
pub fn stored_entries(
    mut table: Stored,
) -> Result<impl Iterator<Item = Result<StoredEntry, RestoreError>>, RestoreError> {
    let mut entries = table.list::<(Bytes, Entry)>()?;
    table.read::<(Watches, Fences)>()?;
    let mut deadlines = table.list::<(Bytes, ClusterTime)>()?.peekable();
    let mut next = move || {
        let Some((key, entry)) = entries.next().transpose()? else { return Ok(None) };
        let deadline = deadlines.next_if(|next| !next.as_ref().is_ok_and(|(later, _)| *later > key));
        Ok(Some((key, entry.value, deadline.transpose()?.map(|(_, deadline)| deadline))))
    };
    Ok(iter::from_fn(move || next().transpose()))
}
