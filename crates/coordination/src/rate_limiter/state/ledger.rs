//! The buckets and the IDs of recently permitted calls, and the order in which they expire.

use atomix_resource::{ClusterTime, StateSize, memory, ordered};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::Buckets;
use crate::rate_limiter::bucket::Bucket;
use crate::rate_limiter::op::{Call, Digest};

/// How long the ID of a permitted call is remembered. An idempotency record lasts ten minutes, which would
/// take too much memory at a limiter's call rates. Forgetting an ID is safe, because a second charge only
/// makes the limiter stricter. That isn't true of a refund, so the gateway settles with ordinary records.
const ID_KEPT_MS: u64 = 60_000;
/// An ID that is part of a series is remembered until its bucket is full again, but at most for this long. It
/// replaces the earlier IDs of its series, so such IDs take little memory at any call rate.
const SERIES_KEPT_MS: u64 = 24 * 3_600_000;
/// Once a key has this many buckets, any further periods use its shared bucket.
const BUCKETS_PER_KEY: usize = 16;
/// Expiry times are rounded up to a multiple of this, so that one log entry removes many items.
const SWEEP_MS: u64 = 1_000;

/// The size of a bucket in a snapshot and in memory, in bytes.
pub(super) const BUCKET_SIZE: (usize, usize) =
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
    Bucket(Digest),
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
    /// The number of keys that have a bucket. Invariant: derived from `accounts`.
    #[serde(skip)]
    keys: usize,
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
        let buckets = accounts.iter().map(|(name, account)| (account.due, Item::Bucket(*name)));
        let by_due = buckets.chain(ids.iter().map(|(id, due)| (*due, Item::Id(*id)))).collect();
        let mut previous = None;
        let keys =
            accounts.keys().filter(|name| previous.replace(name.buckets()) != Some(name.buckets())).count();
        Ledger { accounts, ids, by_due, keys }
    }
}

fn sweep_after(time: ClusterTime) -> ClusterTime {
    ClusterTime(time.0.div_ceil(SWEEP_MS).saturating_mul(SWEEP_MS))
}

impl Ledger {
    /// Returns the bucket that pays for a call. Until a period has its own bucket, it sees the key's shared
    /// one, which has the permits that were used before [`Buckets::PerPeriod`] took effect.
    pub(super) fn bucket(&self, buckets: Buckets, call: &Call) -> Option<Bucket> {
        let account = self.accounts.get(&buckets.name(call)).or_else(|| self.accounts.get(&call.key));
        account.map(|account| account.bucket)
    }

    /// Returns the key's most recently charged bucket.
    pub(super) fn latest_bucket(&self, key: Digest) -> Option<Bucket> {
        let buckets = self.accounts.range(key.buckets()).map(|(_, account)| account.bucket);
        buckets.max_by_key(|bucket| bucket.charged_at)
    }

    /// Returns how many buckets belong to the same key as the bucket `name`, up to the limit.
    fn count_buckets(&self, name: Digest) -> usize {
        self.accounts.range(name.buckets()).take(BUCKETS_PER_KEY).count()
    }

    pub(super) fn was_charged(&self, id: Option<Digest>) -> bool {
        id.is_some_and(|id| self.ids.contains_key(&id))
    }

    /// Returns whether charging a call with this ID would make the ledger remember one more ID.
    pub(super) fn is_additional(&self, id: Digest) -> bool {
        let replaces = id.earlier_in_series().is_some_and(|earlier| self.ids.range(earlier).next().is_some());
        !replaces && !self.ids.contains_key(&id)
    }

    /// Takes the permits of a call that wasn't charged before, and returns the bucket afterward.
    pub(super) fn charge(&mut self, buckets: Buckets, call: Call, now: ClusterTime) -> Bucket {
        let bucket = self.bucket(buckets, &call).unwrap_or_default().charged(call.rate, call.cost, now);
        self.record(buckets, call, bucket, now);
        bucket
    }

    /// Corrects a charge of `call.cost` permits to `actual`, for a call that wasn't settled before.
    pub(super) fn settle(&mut self, buckets: Buckets, call: Call, actual: u64, now: ClusterTime) {
        match self.bucket(buckets, &call) {
            // The bucket is full, and storing it would take space even at the quota.
            None if actual <= call.cost => self.remember_id(buckets, call, now, now),
            bucket => {
                let bucket = bucket.unwrap_or_default().settled(call.rate, call.cost, actual, now);
                self.record(buckets, call, bucket, now);
            }
        }
    }

    fn record(&mut self, buckets: Buckets, call: Call, bucket: Bucket, now: ClusterTime) {
        let name = buckets.name(&call);
        let fits = self.accounts.contains_key(&name) || self.count_buckets(name) < BUCKETS_PER_KEY;
        self.store(if fits { name } else { call.key }, bucket);
        self.remember_id(buckets, call, bucket.full_at, now);
    }

    fn remember_id(&mut self, buckets: Buckets, call: Call, full_at: ClusterTime, now: ClusterTime) {
        if let Some(id) = call.id {
            let mut kept_ms = ID_KEPT_MS;
            if let Some(earlier) = id.earlier_in_series().filter(|_| buckets == Buckets::PerPeriod) {
                for (id, due) in Vec::from_iter(self.ids.range(earlier).map(|(id, due)| (*id, *due))) {
                    self.ids.remove(&id);
                    self.by_due.remove(&(due, Item::Id(id)));
                }
                kept_ms = full_at.0.saturating_sub(now.0).clamp(ID_KEPT_MS, SERIES_KEPT_MS);
            }
            let due = sweep_after(ClusterTime(now.0.saturating_add(kept_ms)));
            self.ids.insert(id, due);
            self.by_due.insert((due, Item::Id(id)));
        }
    }

    fn store(&mut self, name: Digest, bucket: Bucket) {
        let due = sweep_after(bucket.full_at);
        match self.accounts.get_mut(&name) {
            Some(account) if account.due <= due => {
                account.bucket = bucket;
                return;
            }
            // A faster rate or a refund can fill the bucket long before the planned check.
            Some(account) => _ = self.by_due.remove(&(account.due, Item::Bucket(name))),
            None => self.keys += usize::from(self.count_buckets(name) == 0),
        }
        self.plan_check(name, bucket);
    }

    fn plan_check(&mut self, name: Digest, bucket: Bucket) {
        let due = sweep_after(bucket.full_at);
        self.accounts.insert(name, Account { bucket, due });
        self.by_due.insert((due, Item::Bucket(name)));
    }

    fn remove(&mut self, name: Digest) {
        if let Some(account) = self.accounts.remove(&name) {
            self.by_due.remove(&(account.due, Item::Bucket(name)));
            self.keys -= usize::from(self.count_buckets(name) == 0);
        }
    }

    /// Removes all buckets of a key.
    pub(super) fn reset(&mut self, buckets: Buckets, key: Digest) {
        for name in Vec::from_iter(self.accounts.range(buckets.names(key)).map(|(name, _)| *name)) {
            self.remove(name);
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
                Some((_, Item::Bucket(name))) => match self.accounts.get(&name) {
                    Some(&Account { bucket, .. }) if bucket.full_at > now => self.plan_check(name, bucket),
                    _ => self.remove(name),
                },
                None => {}
            }
        }
    }

    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    pub(super) fn size(&self) -> StateSize {
        let (buckets, ids) = (self.accounts.len(), self.ids.len());
        let memory = memory::tree::<(Digest, Account)>(buckets)
            + memory::tree::<(Digest, ClusterTime)>(ids)
            + memory::tree::<(ClusterTime, Item)>(buckets + ids);
        StateSize::new(self.keys, buckets * BUCKET_SIZE.0 + ids * ID_SIZE.0).with_memory(memory)
    }
}
