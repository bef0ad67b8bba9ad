//! The version number that makes versions before 0.1.3 refuse the database (M13).

use atomix_protocol::{Index, WriteBatch, mark};
use redb::{ReadableTable, WriteTransaction};

use crate::database::Problem;
use crate::tables::{FORMAT, FORMAT_VERSION, MARKED_VERSION, META, decode, put, put_version};

/// A field of [`META`], while only an entry of the log has the mark: the index of that entry.
const MARK_ENTRY: &str = "mark entry";

/// Adjusts the version for a batch. `log` has lost what the batch replaces, and lacks its entries yet.
pub(crate) fn follow_log(
    transaction: &WriteTransaction,
    log: &impl ReadableTable<u64, &'static [u8]>,
    batch: &WriteBatch,
    has_uncertain_batch: bool,
) -> Result<(), Problem> {
    if batch.truncate_after.is_some() || has_uncertain_batch {
        let field = transaction.open_table(META)?.get(MARK_ENTRY)?.map(|field| field.value().to_vec());
        let index = field.and_then(|field| decode::<Index>(MARK_ENTRY.as_bytes(), &field));
        // A later leader has replaced the uncommitted mark, so the server can go back again.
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

/// Raises the version for ever, because a snapshot has the mark.
pub(crate) fn make_final(transaction: &WriteTransaction) -> Result<(), Problem> {
    transaction.open_table(META)?.remove(MARK_ENTRY)?;
    put_version(transaction, MARKED_VERSION)
}

fn is_marked(transaction: &WriteTransaction) -> Result<bool, Problem> {
    let meta = transaction.open_table(META)?;
    let version = meta.get(FORMAT)?;
    Ok(version.is_some_and(|version| version.value().starts_with(&MARKED_VERSION.to_le_bytes())))
}
