//! The buckets and the IDs of recently permitted calls, and the order in which they expire.

use atomix_resource::{ClusterTime, StateSize, memory, ordered};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::rate_limiter::bucket::Bucket;
use crate::rate_limiter::op::{Call, Digest};

/// How long the ID of a permitted call is remembered. An idempotency record lasts ten minutes, which would
/// take too much memory at a limiter's call rates. Forgetting an ID is safe, because a second charge only
/// makes the limiter stricter.
const ID_KEPT_MS: u64 = 60_000;
/// Expiry times are rounded up to a multiple of this, so that one log entry removes many items.
const SWEEP_MS: u64 = 1_000;

/// The size of a key in a snapshot and in memory, in bytes.
pub(super) const KEY_SIZE: (usize, usize) =
    (48, memory::item::<(Digest, Account)>() + memory::item::<(ClusterTime, Item)>());
/// The size of a call's ID in a snapshot and in memory, in bytes.
pub(super) const ID_SIZE: (usize, usize) =
    (24, memory::item::<(Digest, ClusterTime)>() + memory::item::<(ClusterTime, Item)>());

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Account {
    bucket: Bucket,
    /// When to check whether the bucket is full. Later calls don't postpone the check, so that a call for a
    /// known key needs only one tree.
    due: ClusterTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Key(Digest),
    Id(Digest),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "SnapshotForm")]
pub(super) struct Ledger {
    #[serde(with = "ordered")]
    accounts: OrdMap<Digest, Account>,
    /// The IDs of permitted calls, each with the time at which it expires.
    #[serde(with = "ordered")]
    ids: OrdMap<Digest, ClusterTime>,
    /// Invariant: derived from `accounts` and `ids`.
    #[serde(skip)]
    by_due: OrdSet<(ClusterTime, Item)>,
}

#[derive(Deserialize)]
struct SnapshotForm {
    #[serde(with = "ordered")]
    accounts: OrdMap<Digest, Account>,
    #[serde(with = "ordered")]
    ids: OrdMap<Digest, ClusterTime>,
}

impl From<SnapshotForm> for Ledger {
    fn from(SnapshotForm { accounts, ids }: SnapshotForm) -> Self {
        let keys = accounts.iter().map(|(key, account)| (account.due, Item::Key(*key)));
        let by_due = keys.chain(ids.iter().map(|(id, due)| (*due, Item::Id(*id)))).collect();
        Ledger { accounts, ids, by_due }
    }
}

fn sweep_after(time: ClusterTime) -> ClusterTime {
    ClusterTime(time.0.div_ceil(SWEEP_MS).saturating_mul(SWEEP_MS))
}

impl Ledger {
    pub(super) fn bucket(&self, key: Digest) -> Option<Bucket> {
        self.accounts.get(&key).map(|account| account.bucket)
    }

    pub(super) fn was_charged(&self, id: Option<Digest>) -> bool {
        id.is_some_and(|id| self.ids.contains_key(&id))
    }

    /// Takes the permits of a call that wasn't charged before, and returns the bucket afterward.
    pub(super) fn charge(&mut self, Call { key, rate, cost, id }: Call, now: ClusterTime) -> Bucket {
        if let Some(id) = id {
            let due = sweep_after(ClusterTime(now.0.saturating_add(ID_KEPT_MS)));
            self.ids.insert(id, due);
            self.by_due.insert((due, Item::Id(id)));
        }
        let Some(account) = self.accounts.get_mut(&key) else {
            return self.insert(key, Bucket::default().charged(rate, cost, now));
        };
        let bucket = account.bucket.charged(rate, cost, now);
        account.bucket = bucket;
        // A faster rate can fill the bucket long before the planned check.
        if sweep_after(bucket.full_at) < account.due {
            self.remove(key);
            self.insert(key, bucket);
        }
        bucket
    }

    fn insert(&mut self, key: Digest, bucket: Bucket) -> Bucket {
        let due = sweep_after(bucket.full_at);
        self.accounts.insert(key, Account { bucket, due });
        self.by_due.insert((due, Item::Key(key)));
        bucket
    }

    pub(super) fn remove(&mut self, key: Digest) {
        if let Some(account) = self.accounts.remove(&key) {
            self.by_due.remove(&(account.due, Item::Key(key)));
        }
    }

    pub(super) fn next_due(&self) -> Option<ClusterTime> {
        self.by_due.get_min().map(|(due, _)| *due)
    }

    /// Checks at most `max` of the items that are due, and removes those that have expired.
    pub(super) fn sweep(&mut self, now: ClusterTime, max: usize) {
        for _ in 0..max {
            if self.next_due().is_none_or(|due| due > now) {
                return;
            }
            match self.by_due.remove_min() {
                Some((_, Item::Id(id))) => _ = self.ids.remove(&id),
                Some((_, Item::Key(key))) => {
                    if let Some(Account { bucket, .. }) = self.accounts.remove(&key)
                        && bucket.full_at > now
                    {
                        self.insert(key, bucket);
                    }
                }
                None => {}
            }
        }
    }

    pub(super) fn keys(&self) -> usize {
        self.accounts.len()
    }

    pub(super) fn size(&self) -> StateSize {
        let (keys, ids) = (self.accounts.len(), self.ids.len());
        let memory = memory::tree::<(Digest, Account)>(keys)
            + memory::tree::<(Digest, ClusterTime)>(ids)
            + memory::tree::<(ClusterTime, Item)>(keys + ids);
        StateSize::new(keys, keys * KEY_SIZE.0 + ids * ID_SIZE.0).with_memory(memory)
    }
}
