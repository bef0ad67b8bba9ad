//! Raises the database's format version to keep releases before 0.1.3 from opening it (M13).
//!
//! The version is raised whenever the log or a snapshot contains the *version mark*, which is the first
//! feature that an upgrade from those releases enables.

use atomix_protocol::{Index, WriteBatch, mark};
use redb::{ReadableTable, WriteTransaction};

use crate::database::Problem;
use crate::tables::{FORMAT, FORMAT_VERSION, MARKED_VERSION, META, decode, put, put_version};

/// The field in [`META`] that stores the index of the version mark's log entry. It exists only until a
/// snapshot contains the mark.
const MARK_ENTRY: &str = "mark entry";

/// Raises the format version if a batch adds the version mark, and lowers it if the batch overwrites the
/// mark.
///
/// The batch's truncation must already be applied to `log`, but its entries must not be inserted yet.
pub(crate) fn follow_log(
    transaction: &WriteTransaction,
    log: &impl ReadableTable<u64, &'static [u8]>,
    batch: &WriteBatch,
    has_uncertain_batch: bool,
) -> Result<(), Problem> {
    if batch.truncate_after.is_some() || has_uncertain_batch {
        let field = transaction.open_table(META)?.get(MARK_ENTRY)?.map(|field| field.value().to_vec());
        let index = field.and_then(|field| decode::<Index>(MARK_ENTRY.as_bytes(), &field));
        // If the mark's entry was removed, for example because a later leader overwrote it, lower the version
        // so that the server can be rolled back again.
        if let Some(index) = index
            && log.get(index.0)?.is_none()
        {
            transaction.open_table(META)?.remove(MARK_ENTRY)?;
            put_version(transaction, FORMAT_VERSION)?;
        }
    }
    if let Some(entry) = batch.entries.iter().find(|entry| mark::is_entry(entry))
        && !is_marked(transaction)?
    {
        put(transaction, MARK_ENTRY, &entry.id.index)?;
        put_version(transaction, MARKED_VERSION)?;
    }
    Ok(())
}

/// Raises the format version permanently, because a snapshot contains the version mark.
pub(crate) fn make_final(transaction: &WriteTransaction) -> Result<(), Problem> {
    transaction.open_table(META)?.remove(MARK_ENTRY)?;
    put_version(transaction, MARKED_VERSION)
}

fn is_marked(transaction: &WriteTransaction) -> Result<bool, Problem> {
    let meta = transaction.open_table(META)?;
    let version = meta.get(FORMAT)?;
    Ok(version.is_some_and(|version| version.value().starts_with(&MARKED_VERSION.to_le_bytes())))
}
