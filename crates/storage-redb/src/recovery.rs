//! Determines at startup what the database contains, and what is corrupt.
//!
//! redb has already verified every page by this point. If a log entry is corrupt anyway, recovery returns the
//! entries before it and removes the rest. The server then doesn't vote until a leader has resent them.
//! Because the removed entries may exist nowhere else, recovery first saves a copy of the database.

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, EntryId, Index};
use atomix_storage::{Recovered, StorageError};
use redb::{ReadTransaction, ReadableTable, WriteTransaction};
use serde::de::DeserializeOwned;

use crate::database::{Problem, Shared};
use crate::reader::read_pieces;
use crate::snapshot::{SnapshotList, remove_pieces};
use crate::tables::{
    BASE, CONFIGURATION, HARD_STATE, IDENTITY, LOG, META, PIECES, REPAIR_UNTIL, SNAPSHOTS, StoredSnapshot,
    decode, decode_entry, key_of, put,
};

/// Result of recovery.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) recovered: Recovered,
    /// The ID of the log's last entry. If the log is empty, this is the entry that immediately precedes it.
    pub(crate) last: EntryId,
    pub(crate) list: SnapshotList,
}

/// The repairs that recovery must make durable before it passes any log entries to the caller.
#[derive(Debug, Default)]
struct Repair {
    /// Corrupt snapshots, by index and term.
    snapshots: Vec<(u64, u64)>,
    /// Leftover snapshot data that doesn't belong to any valid published snapshot, identified by its
    /// generation numbers.
    pieces: Vec<u64>,
    /// If set, the log must be emptied and continue immediately after this entry.
    reset: Option<EntryId>,
}

impl Repair {
    fn is_empty(&self) -> bool {
        self.snapshots.is_empty() && self.pieces.is_empty() && self.reset.is_none()
    }
}

/// See [`Storage::recover`](atomix_storage::Storage::recover).
pub(crate) fn recover(shared: &Shared, entry: &mut dyn FnMut(Entry)) -> Result<Found, StorageError> {
    let (mut found, repair) = shared.read(examine)?;
    if repair.reset.is_some() && !found.recovered.damage.is_empty() {
        shared.keep_corrupt()?;
    }
    if !repair.is_empty() {
        let repair_until = found.recovered.abstention;
        shared.write(0, |transaction| apply_repair(transaction, &repair, repair_until))?;
    }
    let start = found.recovered.snapshot.as_ref().map_or(EntryId::ZERO, |meta| meta.last);
    let mut intact = start;
    let damage = shared.read(|transaction| return_entries(transaction, &mut intact, found.last, entry))?;
    let lost = std::mem::replace(&mut found.last, intact).index;
    if let Some(damage) = damage {
        shared.keep_corrupt()?;
        found.recovered.damage.push(damage);
        found.recovered.abstention = found.recovered.abstention.max(Some(lost));
        let repair_until = found.recovered.abstention;
        shared.write(0, |transaction| {
            put(transaction, REPAIR_UNTIL, &repair_until)?;
            let mut log = transaction.open_table(LOG)?;
            Ok(log.retain_in(intact.index.0 + 1.., |_, _| false)?)
        })?;
    }
    Ok(found)
}

fn examine(transaction: &ReadTransaction) -> Result<(Found, Repair), Problem> {
    let mut recovered = Recovered {
        identity: field(transaction, IDENTITY)?,
        hard_state: field(transaction, HARD_STATE)?.unwrap_or_default(),
        configuration: field(transaction, CONFIGURATION)?,
        abstention: field::<Option<Index>>(transaction, REPAIR_UNTIL)?.flatten(),
        ..Recovered::default()
    };
    let mut repair = Repair::default();
    let (list, lost) = examine_snapshots(transaction, &mut recovered, &mut repair)?;
    let base: EntryId = field(transaction, BASE)?.unwrap_or_default();
    let last = transaction.open_table(LOG)?.last()?.map_or(base.index, |(key, _)| Index(key.value()));
    let start = recovered.snapshot.as_ref().map_or(EntryId::ZERO, |meta| meta.last);
    let mut end = EntryId::new(start.term, last);
    let there = id_at(transaction, base, start.index)?;
    if there != Some(Some(start)) {
        // The log conflicts with the snapshot or doesn't contain its last entry, so it must be discarded. If
        // the cause is a corrupt entry or a corrupt newer snapshot, acknowledged entries may have been lost.
        let corrupt = there == Some(None);
        if corrupt {
            recovered.damage.push(format!("log entry {} is corrupt", start.index));
        }
        if corrupt || lost.is_some() {
            recovered.abstention = recovered.abstention.max(lost.max(Some(last)));
        }
        repair.reset = Some(start);
        end = start;
    }
    Ok((Found { recovered, last: end, list }, repair))
}

/// Finds the newest valid snapshot, and adds corrupt snapshots and orphaned pieces to `repair`. Also returns
/// the last index of the newest corrupt snapshot, if any.
fn examine_snapshots(
    transaction: &ReadTransaction,
    recovered: &mut Recovered,
    repair: &mut Repair,
) -> Result<(SnapshotList, Option<Index>), Problem> {
    let mut list = SnapshotList::default();
    let mut kept = Vec::new();
    let mut lost = None;
    // Find a generation number that isn't in use yet. Check the snapshots as well as their pieces of data,
    // because an empty snapshot has a generation but no pieces.
    let mut next_generation = 0;
    for item in transaction.open_table(SNAPSHOTS)?.iter()?.rev() {
        let (key, value) = item?;
        let (index, term) = key.value();
        let stored = decode::<StoredSnapshot>(&key_of(index, term), value.value());
        let sound = match &stored {
            // The older snapshot is verified only when it is read.
            Some(_) if recovered.snapshot.is_some() => true,
            Some((meta, generation)) => verifies(transaction, meta, *generation)?,
            None => false,
        };
        next_generation = next_generation.max(stored.as_ref().map_or(0, |(_, generation)| generation + 1));
        if let (true, Some((meta, generation))) = (sound, stored) {
            kept.push(generation);
            list.published.insert(0, meta.clone());
            recovered.snapshot.get_or_insert(meta);
        } else {
            recovered.damage.push(format!("the snapshot at index {index} is corrupt"));
            lost = lost.max(Some(Index(index)));
            repair.snapshots.push((index, term));
        }
    }
    let pieces = transaction.open_table(PIECES)?;
    let mut next = 0;
    while let Some(item) = pieces.range((next, 0)..)?.next() {
        let (generation, _) = item?.0.value();
        next = generation + 1;
        if !kept.contains(&generation) {
            repair.pieces.push(generation);
        }
    }
    list.next_generation = next_generation.max(next);
    Ok((list, lost))
}

fn verifies(transaction: &ReadTransaction, meta: &SnapshotMeta, generation: u64) -> Result<bool, Problem> {
    let mut crc = 0;
    let size = usize::try_from(meta.size).unwrap_or(usize::MAX);
    let read = read_pieces(transaction, generation, 0, size, &mut |piece| {
        crc = crc32c::crc32c_append(crc, piece);
    });
    match read {
        Ok(()) => Ok(crc == meta.checksum),
        Err(Problem::Ours(StorageError::Corrupt(_))) => Ok(false),
        Err(problem) => Err(problem),
    }
}

/// Returns the ID of the log entry at `index`. `None` means that there is no such entry, and `Some(None)`
/// means that it is corrupt.
fn id_at(
    transaction: &ReadTransaction,
    base: EntryId,
    index: Index,
) -> Result<Option<Option<EntryId>>, Problem> {
    if index == base.index {
        return Ok(Some(Some(base)));
    }
    let table = transaction.open_table(LOG)?;
    let Some(value) = table.get(index.0)? else { return Ok(None) };
    Ok(Some(decode_entry(index, value.value())?.map(|entry| entry.id)))
}

fn field<T: DeserializeOwned>(transaction: &ReadTransaction, name: &str) -> Result<Option<T>, Problem> {
    let Some(value) = transaction.open_table(META)?.get(name)? else { return Ok(None) };
    match decode(name.as_bytes(), value.value()) {
        Some(field) => Ok(Some(field)),
        None => Err(StorageError::Corrupt(format!("the field `{name}` is corrupt")).into()),
    }
}

fn apply_repair(
    transaction: &WriteTransaction,
    repair: &Repair,
    repair_until: Option<Index>,
) -> Result<(), Problem> {
    put(transaction, REPAIR_UNTIL, &repair_until)?;
    let mut snapshots = transaction.open_table(SNAPSHOTS)?;
    for key in &repair.snapshots {
        snapshots.remove(key)?;
    }
    for generation in &repair.pieces {
        remove_pieces(transaction, *generation)?;
    }
    if let Some(base) = repair.reset {
        transaction.open_table(LOG)?.retain(|_, _| false)?;
        put(transaction, BASE, &base)?;
    }
    Ok(())
}

/// Passes the entries after `intact` to `take`, and advances `intact` past each one. Stops at the first
/// missing or corrupt entry, and returns a description of the problem.
fn return_entries(
    transaction: &ReadTransaction,
    intact: &mut EntryId,
    last: EntryId,
    take: &mut dyn FnMut(Entry),
) -> Result<Option<String>, Problem> {
    let table = transaction.open_table(LOG)?;
    for item in table.range(intact.index.0 + 1..)? {
        let (key, value) = item?;
        let next = intact.index.next();
        if key.value() != next.0 {
            return Ok(Some(format!("log entry {next} is missing")));
        }
        match decode_entry(next, value.value())? {
            Some(entry) if entry.id.term >= intact.term => {
                *intact = entry.id;
                take(entry);
            }
            Some(entry) => {
                return Ok(Some(format!(
                    "log entry {} has a lower term than the preceding entry, {intact}",
                    entry.id
                )));
            }
            None => return Ok(Some(format!("log entry {next} is corrupt"))),
        }
    }
    Ok((intact.index < last.index).then(|| format!("log entry {} is missing", intact.index.next())))
}
