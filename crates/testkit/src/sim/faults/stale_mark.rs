//! A scripted test on a single disk, for a bug that random seeds rarely trigger: mistaking an outdated `mark`
//! file for corruption.

use atomix_protocol::{
    ClusterTime, Entry, EntryId, EntryKind, Identity, Incarnation, Index, Term, WriteBatch,
};
use atomix_storage::{Recovered, Storage};
use bytes::Bytes;

use crate::sim::checks::Invariant;
use crate::sim::devices::disk::SimDisk;
use crate::sim::nodes::storage_threads::{DiskContent, recover};

const SEGMENT_BYTES: u64 = 16 << 10;

/// Checks that the file storage tolerates a `mark` file from before a truncation.
///
/// The `mark` file records how far the log was synced, but is never synced itself, so after a power cut it
/// can contain any of its earlier values. A value from before a truncation describes a longer log than
/// actually exists. The storage must not mistake this for corruption.
///
/// # Errors
/// Returns a description of the violated invariant and of the problem if the check fails.
pub fn a_mark_from_before_a_truncation() -> Result<(), String> {
    let found = recover_with_old_mark().map_err(|error| format!("{}: {error}", Invariant::DiskRecovery))?;
    let Recovered { abstention, damage, .. } = found.recovered;
    if abstention.is_some() || !damage.is_empty() {
        let invariant = Invariant::SelfRepair;
        return Err(format!(
            "{invariant}: repairs until {abstention:?} for {damage:?}, and nothing was corrupted"
        ));
    }
    let last = found.entries.last().map(|entry| entry.id);
    let expected = Some(no_op(2, 3).id);
    if last != expected {
        return Err(format!("{}: the log ends with {last:?}, not {expected:?}", Invariant::DiskRecovery));
    }
    Ok(())
}

/// Shortens a log, puts the mark from before that write back, and recovers.
fn recover_with_old_mark() -> Result<DiskContent, Box<dyn std::error::Error>> {
    let disk = SimDisk::default();
    let (mut storage, _) = recover(&disk, SEGMENT_BYTES)?;
    let identity = Some(Identity { incarnation: Incarnation(1) });
    storage.write(&WriteBatch { identity, ..WriteBatch::default() })?;
    let entries = (1..=5).map(|index| no_op(1, index)).collect();
    storage.write(&WriteBatch { entries, ..WriteBatch::default() })?;
    let mark = *disk.lock().names.get("mark").ok_or("there is no mark")?;
    let aged = disk.lock().files[&mark].clone();
    let truncate_after = Some(no_op(1, 2).id);
    storage.write(&WriteBatch { truncate_after, entries: vec![no_op(2, 3)], ..WriteBatch::default() })?;
    drop(storage);
    if disk.lock().files.insert(mark, aged.clone()).is_none_or(|newer| newer.data == aged.data) {
        return Err("the mark does not follow the log".into());
    }
    Ok(recover(&disk, SEGMENT_BYTES)?.1)
}

/// An entry without content.
pub(crate) fn no_op(term: u64, index: u64) -> Entry {
    let id = EntryId::new(Term(term), Index(index));
    Entry { id, time: ClusterTime::ZERO, kind: EntryKind::NoOp, payload: Bytes::new() }
}

#[cfg(test)]
mod tests {
    #[test]
    fn d3_a_mark_from_before_a_truncation_says_nothing_of_damage() {
        assert_eq!(super::a_mark_from_before_a_truncation(), Ok(()));
    }
}
