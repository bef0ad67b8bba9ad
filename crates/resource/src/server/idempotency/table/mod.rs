//! The table of idempotency records.
//!
//! The limits in this table affect how log entries are applied. They must never change, or servers would
//! diverge.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::{ClusterTime, Index};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::wire::idempotency::{Hash, KEPT_FOR, LARGE_BYTES, MOST_BYTES, Owner, RecordUsage, WriteNumber};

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
/// The additional memory of a record that has a number.
const NUMBER_MEMORY: usize = 112;
/// The bytes of its newest large records that a client always keeps in full.
const KEPT_LARGE_BYTES: usize = 32 << 20;
/// The maximum number of records that one command shortens. That frees more than any one record can add.
const SHORTENED_PER_COMMAND: usize = 8_192;
/// How far a client's [claim](IdempotencyRecords::claim_of) may exceed the budget if the new record replaces
/// another. A writer can therefore continue after plain keys have used up its client's share.
const REPLACEMENT_RESERVE: usize = 8 << 20;

/// The stored outcome of the first request that used an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

    fn is_large(&self) -> bool {
        self.note.len().max(self.reply.as_ref().map_or(0, Bytes::len)) > LARGE_BYTES
    }

    /// Returns this record without a large note, and with a notice in place of a large response. Gateways of
    /// all versions report that notice as *done*.
    fn shortened(&self) -> Self {
        let note = if self.note.len() > LARGE_BYTES { Bytes::new() } else { self.note.clone() };
        let reply = self.reply.clone().map(|reply| ReplyTooLarge::limit(reply, LARGE_BYTES));
        IdempotencyRecord { note, reply, ..*self }
    }
}

fn has_expired(stored: ClusterTime, now: ClusterTime) -> bool {
    Duration::from_millis(now.0.saturating_sub(stored.0)) >= KEPT_FOR
}

/// A record, with the facts about it that a snapshot stores in separate parts.
struct Entry {
    record: IdempotencyRecord,
    owner: Owner,
    number: Option<Box<WriteNumber>>,
}

impl Entry {
    fn memory(&self) -> usize {
        self.record.bytes() + OVERHEAD_MEMORY + self.number.as_ref().map_or(0, |_| NUMBER_MEMORY)
    }

    /// Returns the record's time, rounded up to a whole second.
    fn second(&self) -> ClusterTime {
        ClusterTime(self.record.time.0.div_ceil(1_000).saturating_mul(1_000))
    }
}

/// Orders the records by age. Places differ between servers, but their order doesn't.
type Place = u64;

/// The large records of one owner.
#[derive(Clone, Default)]
struct Large {
    places: OrdSet<Place>,
    bytes: usize,
}

/// All records. A snapshot stores them as one list, oldest first.
///
/// Invariant: the other fields are derived from `by_age`, and hold no zero sums or empty sets. Only `put` and
/// `take` change them.
#[derive(Clone, Default)]
pub(crate) struct IdempotencyRecords {
    by_age: OrdMap<Place, Arc<Entry>>,
    by_key: OrdMap<Hash, Place>,
    /// The record of each writer's latest write.
    by_writer: OrdMap<Hash, Place>,
    large: OrdMap<Owner, Large>,
    /// The sum of [`IdempotencyRecord::bytes`], and its part for each owner.
    bytes: usize,
    by_owner: OrdMap<Owner, usize>,
    /// The sum of [`Entry::memory`], and its part for each [`Entry::second`].
    memory: usize,
    by_second: OrdMap<ClusterTime, usize>,
}

impl IdempotencyRecords {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Returns the memory that the unexpired records use. Only commands remove expired records, so counting
    /// those toward the quota could block the very commands that would free them.
    pub(crate) fn memory(&self, now: ClusterTime) -> u64 {
        if !self.by_second.get_min().is_some_and(|(second, _)| has_expired(*second, now)) {
            return self.memory as u64;
        }
        let expired = self.by_second.iter().take_while(|(second, _)| has_expired(**second, now));
        (self.memory - expired.map(|(_, memory)| memory).sum::<usize>()) as u64
    }

    /// Returns how much of the budget of twice [`MOST_BYTES`] is closed to `owner`. Its own records count
    /// double, so its share is used up once they take up as much space as is still free.
    fn claim_of(&self, owner: Owner) -> usize {
        self.bytes + self.by_owner.get(&owner).unwrap_or(&0)
    }

    /// Returns whether there is space for a new record of `owner`, which may replace that of `number`'s
    /// writer.
    pub(super) fn has_space(&self, owner: Owner, number: Option<&WriteNumber>) -> bool {
        let replaces = number.is_some_and(|number| self.by_writer.contains_key(&number.writer));
        self.claim_of(owner) < 2 * MOST_BYTES + if replaces { REPLACEMENT_RESERVE } else { 0 }
    }

    /// Shortens large records until `owner` has space for a new one, or none may be shortened.
    ///
    /// A dropped response may be the only copy of a popped item. We therefore drop one only when a write
    /// would otherwise fail, and only if its client has [`KEPT_LARGE_BYTES`] of newer ones.
    pub(super) fn make_space(&mut self, owner: Owner, number: Option<&WriteNumber>) {
        for _ in 0..SHORTENED_PER_COMMAND {
            if self.has_space(owner, number) {
                return;
            }
            let Some(place) = self.next_to_shorten() else { return };
            if let Some(old) = self.take(place) {
                let record = old.record.shortened();
                self.put(place, Entry { record, owner: old.owner, number: old.number.clone() });
            }
        }
    }

    /// Returns the oldest large record of the client that has the most to spare.
    fn next_to_shorten(&self) -> Option<Place> {
        let candidates = self.large.values().filter_map(|large| {
            let place = *large.places.get_min()?;
            let newer = large.bytes - self.by_age.get(&place)?.record.bytes();
            (newer >= KEPT_LARGE_BYTES).then_some((newer, place))
        });
        candidates.max().map(|(_, place)| place)
    }

    /// Reports on the client with the most records. The result isn't replicated.
    pub(crate) fn usage(&self, now: ClusterTime) -> RecordUsage {
        let Some((&owner, _)) = self.by_owner.iter().max_by_key(|(_, bytes)| **bytes) else {
            return RecordUsage::default();
        };
        // An idle cluster still has its expired records. Assume that all clients have equal parts of them.
        let claim = self.claim_of(owner) as u64 * self.memory(now) / self.memory as u64;
        let percent = claim * 100 / (2 * MOST_BYTES as u64);
        RecordUsage { owner, percent, can_make_space: self.next_to_shorten().is_some() }
    }

    /// Returns the owner of every record, oldest first, or `None` if all owners are zero. A snapshot stores
    /// this list as a separate part.
    pub(crate) fn owners(&self) -> Option<Vec<Owner>> {
        let has_owners = self.by_owner.get_max().is_some_and(|(owner, _)| *owner > 0);
        has_owners.then(|| self.by_age.values().map(|entry| entry.owner).collect())
    }

    /// Assigns owners to the records, oldest first. Returns `None` unless there is exactly one owner for
    /// each.
    pub(crate) fn with_owners(self, owners: Vec<Owner>) -> Option<Self> {
        let mut owned = IdempotencyRecords::default();
        for (entry, owner) in self.by_age.values().zip(&owners) {
            owned.add(entry.record.clone(), *owner, entry.number.as_deref().copied());
        }
        (owners.len() == self.by_age.len()).then_some(owned)
    }

    /// Returns the key and number of every numbered record, or `None` if there are none. A snapshot stores
    /// this list as a separate part.
    pub(crate) fn numbers(&self) -> Option<Vec<(Hash, WriteNumber)>> {
        let entries = self.by_writer.values().filter_map(|place| self.by_age.get(place));
        let numbers = entries.filter_map(|entry| Some((entry.record.key, **entry.number.as_ref()?)));
        (!self.by_writer.is_empty()).then(|| numbers.collect())
    }

    /// Assigns numbers to the records with these keys. Returns `None` if a key has no record, or if a key or
    /// a writer appears twice.
    pub(crate) fn with_numbers(mut self, numbers: Vec<(Hash, WriteNumber)>) -> Option<Self> {
        for (key, number) in numbers {
            let place = *self.by_key.get(&key)?;
            let old = self.take(place)?;
            if old.number.is_some() || self.by_writer.contains_key(&number.writer) {
                return None;
            }
            let (record, number) = (old.record.clone(), Some(Box::new(number)));
            self.put(place, Entry { record, owner: old.owner, number });
        }
        Some(self)
    }

    pub(super) fn get(&self, key: &Hash) -> Option<&IdempotencyRecord> {
        Some(&self.by_age.get(self.by_key.get(key)?)?.record)
    }

    /// Returns whether the writer has a record for this number or a higher one.
    pub(super) fn is_stale(&self, write: &WriteNumber) -> bool {
        let latest = self.by_writer.get(&write.writer).and_then(|place| self.by_age.get(place));
        latest.and_then(|entry| entry.number.as_ref()).is_some_and(|latest| write.number <= latest.number)
    }

    /// Adds a record, and removes the previous record of its writer. Its key must not have one yet.
    pub(super) fn add(&mut self, record: IdempotencyRecord, owner: Owner, number: Option<WriteNumber>) {
        if let Some(previous) = number.and_then(|number| self.by_writer.get(&number.writer).copied()) {
            self.take(previous);
        }
        let place = self.by_age.get_max().map_or(0, |(newest, _)| newest + 1);
        self.put(place, Entry { record, owner, number: number.map(Box::new) });
    }

    /// Removes a bounded number of expired records. Any other expired records remain valid until a later
    /// command removes them (M11).
    pub(crate) fn expire(&mut self, now: ClusterTime) {
        for _ in 0..EXPIRED_PER_COMMAND {
            match self.by_age.get_min() {
                Some((place, oldest)) if has_expired(oldest.record.time, now) => _ = self.take(*place),
                _ => return,
            }
        }
    }

    fn put(&mut self, place: Place, entry: Entry) {
        let (bytes, memory) = (entry.record.bytes(), entry.memory());
        self.bytes += bytes;
        self.memory += memory;
        *self.by_owner.entry(entry.owner).or_default() += bytes;
        *self.by_second.entry(entry.second()).or_default() += memory;
        self.by_key.insert(entry.record.key, place);
        self.by_writer.extend(entry.number.as_ref().map(|number| (number.writer, place)));
        if entry.record.is_large() {
            let large = self.large.entry(entry.owner).or_default();
            large.places.insert(place);
            large.bytes += bytes;
        }
        self.by_age.insert(place, Arc::new(entry));
    }

    fn take(&mut self, place: Place) -> Option<Arc<Entry>> {
        let entry = self.by_age.remove(&place)?;
        let (bytes, memory) = (entry.record.bytes(), entry.memory());
        self.bytes -= bytes;
        self.memory -= memory;
        subtract(&mut self.by_owner, &entry.owner, bytes);
        subtract(&mut self.by_second, &entry.second(), memory);
        self.by_key.remove(&entry.record.key);
        if let Some(number) = &entry.number {
            self.by_writer.remove(&number.writer);
        }
        if entry.record.is_large()
            && let Some(mut large) = self.large.remove(&entry.owner)
        {
            large.places.remove(&place);
            large.bytes -= bytes;
            self.large.extend((large.bytes > 0).then_some((entry.owner, large)));
        }
        Some(entry)
    }
}

/// Reduces one of the sums, and removes it if that leaves zero.
fn subtract<K: Ord + Clone>(sums: &mut OrdMap<K, usize>, key: &K, amount: usize) {
    match sums.get_mut(key) {
        Some(sum) if *sum > amount => *sum -= amount,
        _ => _ = sums.remove(key),
    }
}

impl Serialize for IdempotencyRecords {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.by_age.values().map(|entry| &entry.record))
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
            records.add(record, 0, None);
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests;
