//! The table of idempotency records (*receipts*).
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

use crate::wire::receipts::{Hash, KEPT_FOR, MOST_BYTES};

/// The number of bytes that each idempotency record is charged in addition to its note and response. This
/// approximates the record's memory use.
const RECEIPT_BYTES: usize = 224;
/// The memory that an idempotency record uses beyond what [`Receipt::bytes`] reports. We can't add this
/// amount to that method, because changing its result would make servers diverge.
const OVERHEAD_MEMORY: usize = 128;
/// The memory that a receipt uses, not counting its note and response.
pub(super) const RECEIPT_MEMORY: usize = RECEIPT_BYTES + OVERHEAD_MEMORY;
/// The maximum number of expired receipts that one command removes.
const EXPIRED_PER_COMMAND: usize = 64;

/// The hash of the name of the client that a receipt belongs to. Zero for unnamed clients, and for all
/// clients until the `ReceiptShares` feature is enabled.
pub(crate) type Owner = u64;

/// The stored outcome of the first request that used an idempotency key.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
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

impl Receipt {
    fn bytes(&self) -> usize {
        RECEIPT_BYTES + self.note.len() + self.reply.as_ref().map_or(0, Bytes::len)
    }

    fn has_expired(&self, now: ClusterTime) -> bool {
        Duration::from_millis(now.0.saturating_sub(self.time.0)) >= KEPT_FOR
    }
}

/// All receipts. A snapshot stores them as one list, oldest first.
#[derive(Clone, Default)]
pub(crate) struct Receipts {
    /// The receipts, oldest first. Each is stored with its owner, and with the value that `added_memory` had
    /// just before the receipt was added.
    by_age: Vector<(Arc<Receipt>, Owner, u64)>,
    /// The running total of the memory of all receipts ever added. Only differences between its values are
    /// meaningful.
    added_memory: u64,
    /// Invariant: derived from `by_age`, one to one.
    by_key: OrdMap<Hash, Arc<Receipt>>,
    /// Invariant: the sum of [`Receipt::bytes`].
    bytes: usize,
    /// How much of `bytes` belongs to each owner. Invariant: contains exactly the owners that have receipts.
    by_owner: OrdMap<Owner, usize>,
}

impl Receipts {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Returns the memory that the unexpired receipts use. Only commands remove expired receipts, so counting
    /// those toward the quota could block the very commands that would free them.
    pub(crate) fn memory(&self, now: ClusterTime) -> u64 {
        if self.is_empty() {
            return 0;
        }
        let order = |(receipt, ..): &(Arc<Receipt>, Owner, u64)| {
            if receipt.has_expired(now) { Ordering::Less } else { Ordering::Greater }
        };
        let oldest = self.by_age.front().filter(|oldest| order(oldest).is_gt());
        let first = oldest.or_else(|| self.by_age.get(self.by_age.binary_search_by(order).err()?));
        first.map_or(0, |(.., added_before)| self.added_memory - added_before)
    }

    /// Returns whether `owner` has used up its share of the space. That is the case once its receipts take up
    /// at least as much space as is still free.
    pub(super) fn is_full_for(&self, owner: Owner) -> bool {
        self.bytes + self.by_owner.get(&owner).unwrap_or(&0) >= 2 * MOST_BYTES
    }

    /// Returns the owner of every receipt, oldest first, or `None` if all owners are zero. A snapshot stores
    /// this list as a separate part.
    pub(crate) fn owners(&self) -> Option<Vec<Owner>> {
        let has_owners = self.by_owner.get_max().is_some_and(|(owner, _)| *owner > 0);
        has_owners.then(|| self.by_age.iter().map(|(_, owner, _)| *owner).collect())
    }

    /// Assigns owners to the receipts, oldest first. Returns `None` unless there is exactly one owner for
    /// each.
    pub(crate) fn with_owners(self, owners: Vec<Owner>) -> Option<Self> {
        let mut owned = Receipts::default();
        let is_complete = owners.len() == self.by_age.len();
        for ((receipt, ..), owner) in self.by_age.into_iter().zip(owners) {
            owned.add(receipt, owner);
        }
        is_complete.then_some(owned)
    }

    pub(super) fn get(&self, key: &Hash) -> Option<&Receipt> {
        self.by_key.get(key).map(|receipt| &**receipt)
    }

    /// Adds a receipt. Its key must not have one yet.
    pub(super) fn add(&mut self, receipt: Arc<Receipt>, owner: Owner) {
        *self.by_owner.entry(owner).or_default() += receipt.bytes();
        self.bytes += receipt.bytes();
        self.by_key.insert(receipt.key, receipt.clone());
        let added_before = self.added_memory;
        self.added_memory += (receipt.bytes() + OVERHEAD_MEMORY) as u64;
        self.by_age.push_back((receipt, owner, added_before));
    }

    /// Removes a bounded number of expired receipts. Any other expired receipts remain valid until a later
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

impl Serialize for Receipts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.by_age.iter().map(|(receipt, ..)| &**receipt))
    }
}

impl<'de> Deserialize<'de> for Receipts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Listed)
    }
}

struct Listed;

impl<'de> Visitor<'de> for Listed {
    type Value = Receipts;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of receipts")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Receipts, A::Error> {
        let mut receipts = Receipts::default();
        while let Some(receipt) = list.next_element::<Receipt>()? {
            if receipts.get(&receipt.key).is_some() {
                return Err(A::Error::custom("a key has two receipts"));
            }
            receipts.add(Arc::new(receipt), 0);
        }
        Ok(receipts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds receipts of an owner at a time until it is refused. Returns their MiB.
    fn fill(receipts: &mut Receipts, owner: Owner, time: ClusterTime) -> usize {
        let note = Bytes::from(vec![0; (1 << 20) - RECEIPT_BYTES]);
        let before = receipts.by_age.len();
        while !receipts.is_full_for(owner) {
            let key = (receipts.by_age.len() as u128 + (u128::from(owner) << 64)).to_le_bytes();
            let (index, note, reply) = (Index(1), note.clone(), None);
            let receipt = Receipt { key, fingerprint: key, subject: key, index, time, note, reply };
            receipts.add(Arc::new(receipt), owner);
        }
        receipts.by_age.len() - before
    }

    #[test]
    fn receipts_count_as_memory_until_their_time_has_passed() {
        let mut receipts = Receipts::default();
        let counts = [1, 2, 3].map(|owner| fill(&mut receipts, owner, ClusterTime(owner)));
        assert_eq!(counts, [128, 64, 32]);
        let left = [0, 1, 2, 3].map(|time| receipts.memory(ClusterTime(time).plus(KEPT_FOR)) >> 20);
        assert_eq!(left, [224, 96, 32, 0]);
    }

    // Rule: W3
    #[test]
    fn m11_a_client_leaves_room_for_the_receipts_of_others_also_after_a_snapshot() {
        let mut receipts = Receipts::default();
        assert_eq!([1, 2, 3].map(|owner| fill(&mut receipts, owner, ClusterTime(owner))), [128, 64, 32]);
        let mut restored = Receipts::default();
        receipts.by_age.iter().for_each(|(receipt, ..)| restored.add(receipt.clone(), 0));
        assert!(restored.owners().is_none() && restored.clone().with_owners(vec![1]).is_none());
        let mut restored = restored.with_owners(receipts.owners().unwrap()).unwrap();
        assert_eq!([1, 3, 4].map(|owner| restored.is_full_for(owner)), [true, true, false]);
        // Those of the first client expire.
        (0..3).for_each(|_| restored.expire(ClusterTime(1).plus(KEPT_FOR)));
        assert_eq!(fill(&mut restored, 1, ClusterTime(9)), 80);
    }
}
