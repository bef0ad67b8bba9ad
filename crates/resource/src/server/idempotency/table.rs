//! The table of idempotency records.
//!
//! The limits in this table affect how log entries are applied. They must never change, or servers would
//! diverge.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::{ClusterTime, Index};
use bytes::Bytes;
use imbl::{OrdMap, Vector};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::wire::idempotency::{Hash, KEPT_FOR, MOST_BYTES};

/// The number of bytes that each idempotency record is charged in addition to its note and response. This
/// approximates the record's memory use.
const RECORD_BYTES: usize = 224;
/// The memory that an idempotency record uses beyond what [`IdempotencyRecord::bytes`] reports. We can't add
/// this amount to that method, because changing its result would make servers diverge.
const OVERHEAD_MEMORY: usize = 128;
/// The memory that a record uses, not counting its note and response.
pub(super) const RECORD_MEMORY: usize = RECORD_BYTES + OVERHEAD_MEMORY;
/// The maximum number of expired records that one command removes.
const EXPIRED_PER_COMMAND: usize = 64;

/// The hash of the name of the client that a record belongs to. Zero for unnamed clients, and for all
/// clients until the `IdempotencyShares` feature is enabled.
pub(crate) type Owner = u64;

/// The stored outcome of the first request that used an idempotency key.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdempotencyRecord {
    pub(super) key: Hash,
    pub(super) fingerprint: Hash,
    /// The hash of the request's paths and operations. A retry must match it, and therefore needs the same
    /// permissions as the original request.
    pub(super) subject: Hash,
    pub(super) index: Index,
    pub(super) time: ClusterTime,
    pub(super) note: Bytes,
    /// The stored response, or `None` if the request had no command.
    pub(super) reply: Option<Bytes>,
}

impl IdempotencyRecord {
    fn bytes(&self) -> usize {
        RECORD_BYTES + self.note.len() + self.reply.as_ref().map_or(0, Bytes::len)
    }

    fn has_expired(&self, now: ClusterTime) -> bool {
        Duration::from_millis(now.0.saturating_sub(self.time.0)) >= KEPT_FOR
    }
}

/// All records. A snapshot stores them as one list, oldest first.
#[derive(Clone, Default)]
pub(crate) struct IdempotencyRecords {
    /// The records, oldest first. Each is stored with its owner, and with the value that `added_memory` had
    /// just before the record was added.
    by_age: Vector<(Arc<IdempotencyRecord>, Owner, u64)>,
    /// The running total of the memory of all records ever added. Only differences between its values are
    /// meaningful.
    added_memory: u64,
    /// Invariant: derived from `by_age`, one to one.
    by_key: OrdMap<Hash, Arc<IdempotencyRecord>>,
    /// Invariant: the sum of [`IdempotencyRecord::bytes`].
    bytes: usize,
    /// How much of `bytes` belongs to each owner. Invariant: contains exactly the owners that have records.
    by_owner: OrdMap<Owner, usize>,
}

impl IdempotencyRecords {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Returns the memory that the unexpired records use. Only commands remove expired records, so counting
    /// those toward the quota could block the very commands that would free them.
    pub(crate) fn memory(&self, now: ClusterTime) -> u64 {
        if self.is_empty() {
            return 0;
        }
        let order = |(record, ..): &(Arc<IdempotencyRecord>, Owner, u64)| {
            if record.has_expired(now) { Ordering::Less } else { Ordering::Greater }
        };
        let oldest = self.by_age.front().filter(|oldest| order(oldest).is_gt());
        let first = oldest.or_else(|| self.by_age.get(self.by_age.binary_search_by(order).err()?));
        first.map_or(0, |(.., added_before)| self.added_memory - added_before)
    }

    /// Returns whether `owner` has used up its share of the space. That is the case once its records take up
    /// at least as much space as is still free.
    pub(super) fn is_full_for(&self, owner: Owner) -> bool {
        self.bytes + self.by_owner.get(&owner).unwrap_or(&0) >= 2 * MOST_BYTES
    }

    /// Returns the owner of every record, oldest first, or `None` if all owners are zero. A snapshot stores
    /// this list as a separate part.
    pub(crate) fn owners(&self) -> Option<Vec<Owner>> {
        let has_owners = self.by_owner.get_max().is_some_and(|(owner, _)| *owner > 0);
        has_owners.then(|| self.by_age.iter().map(|(_, owner, _)| *owner).collect())
    }

    /// Assigns owners to the records, oldest first. Returns `None` unless there is exactly one owner for
    /// each.
    pub(crate) fn with_owners(self, owners: Vec<Owner>) -> Option<Self> {
        let mut owned = IdempotencyRecords::default();
        let is_complete = owners.len() == self.by_age.len();
        for ((record, ..), owner) in self.by_age.into_iter().zip(owners) {
            owned.add(record, owner);
        }
        is_complete.then_some(owned)
    }

    pub(super) fn get(&self, key: &Hash) -> Option<&IdempotencyRecord> {
        self.by_key.get(key).map(|record| &**record)
    }

    /// Adds a record. Its key must not have one yet.
    pub(super) fn add(&mut self, record: Arc<IdempotencyRecord>, owner: Owner) {
        *self.by_owner.entry(owner).or_default() += record.bytes();
        self.bytes += record.bytes();
        self.by_key.insert(record.key, record.clone());
        let added_before = self.added_memory;
        self.added_memory += (record.bytes() + OVERHEAD_MEMORY) as u64;
        self.by_age.push_back((record, owner, added_before));
    }

    /// Removes a bounded number of expired records. Any other expired records remain valid until a later
    /// command removes them (M11).
    pub(crate) fn expire(&mut self, now: ClusterTime) {
        for _ in 0..EXPIRED_PER_COMMAND {
            if self.is_empty() || !self.by_age.front().is_some_and(|(oldest, ..)| oldest.has_expired(now)) {
                return;
            }
            if let Some((oldest, owner, _)) = self.by_age.pop_front() {
                let left = self.by_owner.remove(&owner).unwrap_or(0) - oldest.bytes();
                self.by_owner.extend((left > 0).then_some((owner, left)));
                self.bytes -= oldest.bytes();
                self.by_key.remove(&oldest.key);
            }
        }
    }
}

impl Serialize for IdempotencyRecords {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.by_age.iter().map(|(record, ..)| &**record))
    }
}

impl<'de> Deserialize<'de> for IdempotencyRecords {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Listed)
    }
}

struct Listed;

impl<'de> Visitor<'de> for Listed {
    type Value = IdempotencyRecords;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of idempotency records")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<IdempotencyRecords, A::Error> {
        let mut records = IdempotencyRecords::default();
        while let Some(record) = list.next_element::<IdempotencyRecord>()? {
            if records.get(&record.key).is_some() {
                return Err(A::Error::custom("a key has two idempotency records"));
            }
            records.add(Arc::new(record), 0);
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds records of an owner at a time until it is refused. Returns their MiB.
    fn fill(records: &mut IdempotencyRecords, owner: Owner, time: ClusterTime) -> usize {
        let note = Bytes::from(vec![0; (1 << 20) - RECORD_BYTES]);
        let before = records.by_age.len();
        while !records.is_full_for(owner) {
            let key = (records.by_age.len() as u128 + (u128::from(owner) << 64)).to_le_bytes();
            let (index, note, reply) = (Index(1), note.clone(), None);
            let record = IdempotencyRecord { key, fingerprint: key, subject: key, index, time, note, reply };
            records.add(Arc::new(record), owner);
        }
        records.by_age.len() - before
    }

    #[test]
    fn records_count_as_memory_until_their_time_has_passed() {
        let mut records = IdempotencyRecords::default();
        let counts = [1, 2, 3].map(|owner| fill(&mut records, owner, ClusterTime(owner)));
        assert_eq!(counts, [128, 64, 32]);
        let left = [0, 1, 2, 3].map(|time| records.memory(ClusterTime(time).plus(KEPT_FOR)) >> 20);
        assert_eq!(left, [224, 96, 32, 0]);
    }

    // Rule: W3
    #[test]
    fn m11_a_client_leaves_room_for_the_records_of_others_also_after_a_snapshot() {
        let mut records = IdempotencyRecords::default();
        assert_eq!([1, 2, 3].map(|owner| fill(&mut records, owner, ClusterTime(owner))), [128, 64, 32]);
        let mut restored = IdempotencyRecords::default();
        records.by_age.iter().for_each(|(record, ..)| restored.add(record.clone(), 0));
        assert!(restored.owners().is_none() && restored.clone().with_owners(vec![1]).is_none());
        let mut restored = restored.with_owners(records.owners().unwrap()).unwrap();
        assert_eq!([1, 3, 4].map(|owner| restored.is_full_for(owner)), [true, true, false]);
        // Those of the first client expire.
        (0..3).for_each(|_| restored.expire(ClusterTime(1).plus(KEPT_FOR)));
        assert_eq!(fill(&mut restored, 1, ClusterTime(9)), 80);
    }
}
