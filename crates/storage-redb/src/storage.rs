//! `RedbStorage`, which implements the `Storage` trait. Each batch is written in one transaction.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, EntryId, GroupId, Index, WriteBatch};
use atomix_storage::{Recovered, SnapshotWriter, Space, Storage, StorageError, StorageReader};
use parking_lot::Mutex;
use redb::{ReadableTable, Table, WriteTransaction};

use crate::RedbOptions;
use crate::database::{Problem, Shared};
use crate::directory::{DatabaseDirectory, Directory};
use crate::reader::RedbReader;
use crate::recovery::{self, Found};
use crate::snapshot::{self, RedbSnapshotWriter, SnapshotList};
use crate::tables::{
    BASE, CONFIGURATION, HARD_STATE, IDENTITY, LOG, META, REPAIR_UNTIL, decode, decode_entry, encode_entry,
    put,
};
use crate::version_mark;

/// The number of entries that compaction removes per transaction, which limits how long it blocks the
/// snapshot writer's transactions.
const COMPACTION_BATCH_ENTRIES: u64 = 16_384;

/// A [`Storage`] that keeps all of a server's data in a single redb database file.
pub struct RedbStorage {
    pub(crate) shared: Arc<Shared>,
    list: Arc<Mutex<SnapshotList>>,
    /// The ID of the log's last entry. If the log is empty, this is the entry that immediately precedes it.
    /// `None` before recovery.
    last: Option<EntryId>,
    /// The first fatal error. Once this is set, nothing more is written.
    failed: Option<StorageError>,
    /// Whether a batch that failed for lack of space may have been committed anyway. If so, the next write
    /// first removes any entries after `last`.
    has_uncertain_batch: bool,
    /// Index up to which the server allows compaction.
    compactable: Index,
    may_be_a_copy: bool,
}

impl fmt::Debug for RedbStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedbStorage")
            .field("last", &self.last)
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

impl RedbStorage {
    /// Opens and locks a data directory, creating it and its parents if necessary.
    ///
    /// The database itself is opened or created later, by [`Storage::recover`]. The lock is released when
    /// this value, its snapshot writer and its reader have all been dropped, or when the process exits.
    ///
    /// # Errors
    /// - Returns [`StorageError::InUse`] if another process is using the directory.
    /// - Returns [`StorageError::Unusable`] if the directory can't be created or written to.
    pub fn open(directory: impl AsRef<Path>, options: RedbOptions) -> Result<RedbStorage, StorageError> {
        let directory = Directory::open(directory.as_ref(), options.reserve_bytes)?;
        let may_be_a_copy = directory.may_be_a_copy;
        Ok(RedbStorage { may_be_a_copy, ..RedbStorage::over(Box::new(directory), options.cache_bytes) })
    }

    pub(crate) fn over(home: Box<dyn DatabaseDirectory>, cache_bytes: usize) -> RedbStorage {
        let shared = Arc::new(Shared::new(home, cache_bytes));
        RedbStorage {
            shared,
            list: Arc::default(),
            last: None,
            failed: None,
            has_uncertain_batch: false,
            compactable: Index::ZERO,
            may_be_a_copy: false,
        }
    }

    /// Runs an operation unless the storage already failed, and remembers the error if it is fatal.
    fn run<T>(&mut self, call: impl FnOnce(&mut Self) -> Result<T, StorageError>) -> Result<T, StorageError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let result = call(self);
        if let Err(error) = &result
            && !matches!(error, StorageError::Full(_) | StorageError::BadSnapshot(_))
        {
            self.failed = Some(error.clone());
        }
        result
    }

    fn last(&self) -> EntryId {
        self.last.expect("`recover` must be called before all other methods")
    }
}

/// Checks that the batch continues the log. Returns the last entry of the log after the batch.
fn check(batch: &WriteBatch, mut last: EntryId) -> EntryId {
    assert_eq!(batch.group, GroupId::DEFAULT, "a storage holds a single group");
    last = batch.truncate_after.unwrap_or(last);
    for entry in &batch.entries {
        let continues = entry.id.index == last.index.next() && entry.id.term >= last.term;
        assert!(
            continues,
            "a batch must start where the log ends and have no gaps, but {:?} follows {last:?}",
            entry.id
        );
        last = entry.id;
    }
    last
}

fn write_fields(transaction: &WriteTransaction, batch: &WriteBatch) -> Result<(), Problem> {
    if let Some(identity) = &batch.identity {
        put(transaction, IDENTITY, identity)?;
    }
    if let Some(configuration) = &batch.configuration {
        put(transaction, CONFIGURATION, configuration)?;
    }
    if let Some(abstention) = &batch.abstention {
        put(transaction, REPAIR_UNTIL, abstention)?;
    }
    if let Some(hard_state) = &batch.hard_state {
        put(transaction, HARD_STATE, hard_state)?;
    }
    Ok(())
}

/// Removes all log entries after `id`. If the log doesn't contain `id`, it is emptied and continues after
/// `id`.
fn truncate_after(
    transaction: &WriteTransaction,
    log: &mut Table<'_, u64, &[u8]>,
    id: EntryId,
) -> Result<(), Problem> {
    let holds = id == base(transaction)? || id_at(log, id.index)? == Some(id);
    if holds {
        return Ok(log.retain_in(id.index.0 + 1.., |_, _| false)?);
    }
    log.retain(|_, _| false)?;
    put(transaction, BASE, &id)
}

/// Returns the entry immediately before the log's first entry. We never cache this value, because a
/// transaction that reports a full disk may still have changed it.
fn base(transaction: &WriteTransaction) -> Result<EntryId, Problem> {
    let meta = transaction.open_table(META)?;
    let Some(value) = meta.get(BASE)? else { return Ok(EntryId::ZERO) };
    let base = decode(BASE.as_bytes(), value.value());
    Ok(base.ok_or_else(|| {
        StorageError::Corrupt("the `base` field, which records where the log starts, is corrupt".into())
    })?)
}

fn id_at(log: &impl ReadableTable<u64, &'static [u8]>, index: Index) -> Result<Option<EntryId>, Problem> {
    let Some(value) = log.get(index.0)? else { return Ok(None) };
    match decode_entry(index, value.value())? {
        Some(entry) => Ok(Some(entry.id)),
        None => Err(StorageError::Corrupt(format!("log entry {index} is corrupt")).into()),
    }
}

/// Applies a batch to `transaction`, so that the batch is stored atomically.
fn write_batch(
    transaction: &WriteTransaction,
    batch: &WriteBatch,
    last: EntryId,
    has_uncertain_batch: bool,
) -> Result<(), Problem> {
    write_fields(transaction, batch)?;
    let mut log = transaction.open_table(LOG)?;
    if has_uncertain_batch {
        log.retain_in(last.index.0 + 1.., |_, _| false)?;
    }
    if let Some(id) = batch.truncate_after {
        truncate_after(transaction, &mut log, id)?;
    }
    version_mark::follow_log(transaction, &log, batch, has_uncertain_batch)?;
    let mut value = Vec::new();
    for entry in &batch.entries {
        encode_entry(entry, &mut value);
        log.insert(entry.id.index.0, value.as_slice())?;
    }
    Ok(())
}

/// Removes a limited number of entries from the start of the log, and returns the entry that now precedes the
/// log. `snapshot` is the oldest snapshot's last entry, and `through` must not be after it.
fn compact_some(
    transaction: &WriteTransaction,
    through: Index,
    snapshot: EntryId,
) -> Result<EntryId, Problem> {
    let begin = base(transaction)?;
    let mut log = transaction.open_table(LOG)?;
    let until = through.min(begin.index.plus(COMPACTION_BATCH_ENTRIES));
    if until <= begin.index {
        return Ok(begin);
    }
    let base = match id_at(&log, until) {
        Ok(Some(base)) => base,
        // The log ends before `until`. Leave it unchanged, because a later truncation will empty it.
        Ok(None) => return Ok(begin),
        // The log can't start after a corrupt entry, because we don't know that entry's term. If we are
        // allowed to remove everything that the snapshot covers, start after the snapshot's last entry
        // instead.
        Err(Problem::Ours(StorageError::Corrupt(_))) if through == snapshot.index => snapshot,
        Err(Problem::Ours(StorageError::Corrupt(_))) => return Ok(begin),
        Err(problem) => return Err(problem),
    };
    log.retain_in(..=base.index.0, |_, _| false)?;
    put(transaction, BASE, &base)?;
    Ok(base)
}

impl Storage for RedbStorage {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        assert!(self.last.is_none() && self.failed.is_none(), "`recover` must be called only once");
        self.run(|this| {
            this.shared.open()?;
            // Create the reserve if possible. If there is no space for it, the next write will find that out.
            this.shared.has_room()?;
            let Found { recovered, last, list } = recovery::recover(&this.shared, entry)?;
            this.last = Some(last);
            *this.list.lock() = list;
            Ok(recovered)
        })
    }

    fn may_be_a_copy(&mut self) -> bool {
        self.may_be_a_copy
    }

    fn acknowledge_copy(&mut self) {
        self.shared.acknowledge_copy();
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        self.run(|this| {
            if batch.is_empty() {
                return Ok(());
            }
            let before = this.last();
            let has_uncertain_batch = this.has_uncertain_batch;
            let last = check(batch, before);
            let bytes = batch.entries.iter().map(Entry::weight).sum();
            let written = this
                .shared
                .write(bytes, |transaction| write_batch(transaction, batch, before, has_uncertain_batch));
            this.has_uncertain_batch |= matches!(written, Err(StorageError::Full(_)));
            written?;
            this.last = Some(last);
            this.has_uncertain_batch = false;
            Ok(())
        })
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        self.run(|this| snapshot::publish(&this.shared, &this.list, snapshot))
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        self.compactable = self.compactable.max(through);
        self.run(|this| {
            // Keep the log after the oldest snapshot, or that snapshot would be useless as a fallback.
            let Some(oldest) = this.list.lock().published.first().map(|meta| meta.last) else {
                return Ok(());
            };
            let through = through.min(oldest.index);
            let mut begin = None;
            loop {
                let base = this.shared.write(0, |transaction| compact_some(transaction, through, oldest))?;
                if base.index >= through || begin.replace(base) == Some(base) {
                    return Ok(());
                }
            }
        })
    }

    fn has_room(&mut self) -> Result<bool, StorageError> {
        self.run(|this| this.shared.has_room())
    }

    fn probe(&mut self) -> Result<bool, StorageError> {
        // Even an empty transaction writes and syncs the database's header when it commits.
        match self.run(|this| this.shared.write(0, |_| Ok(()))) {
            Ok(()) => Ok(true),
            Err(StorageError::Full(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn space(&mut self) -> Option<Space> {
        self.shared.space()
    }

    fn reclaim(&mut self) -> Result<(), StorageError> {
        let dropped = self.run(|this| snapshot::drop_older(&this.shared, &this.list));
        match dropped.and_then(|()| self.compact(self.compactable)) {
            Err(StorageError::Full(_)) => Ok(()),
            result => result,
        }
    }

    fn set_aside(&mut self) -> Result<(), StorageError> {
        self.run(|this| this.shared.set_aside())?;
        self.last = None;
        self.has_uncertain_batch = false;
        self.compactable = Index::ZERO;
        Ok(())
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        Ok(Box::new(self.run(|this| Ok(RedbSnapshotWriter::new(this.shared.clone(), this.list.clone())))?))
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        self.run(|this| Ok(Box::new(RedbReader { shared: this.shared.clone() }) as Box<dyn StorageReader>))
    }
}
