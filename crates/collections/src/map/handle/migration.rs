//! Copies the entries of one map to another while clients keep writing to the old one.
//!
//! The migration keeps a view of the old map. Each call to `catch_up` compares the view with the contents
//! that were last copied, and writes the differences to the new map.
//!
//! A view doesn't show TTLs, so we ask for the TTL of each entry that we copy. It doesn't show `renew` or
//! `persist` either, so `finish` asks again for every entry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use atomix_resource::{Effect, Lifetime, OrdMap, Ttl};
use bytes::Bytes;
use futures_util::future::OptionFuture;
use imbl::ordmap::DiffItem;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::{MapBackend, PendingWrite};
use super::read::read_pair;
use super::view::MapView;
use super::{DistributedMap, example};
use crate::map::error::{MapError, read_key};
use crate::map::table::When;
use crate::map::table::op::Entry;

/// The maximum number of writes that a migration has in flight.
const MAX_OUTSTANDING: usize = 256;

/// # Migrating from another map
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Copies the entries of `old` into this map, and returns a [`Copying`] that you can use to copy later
    /// changes.
    ///
    /// Use this method to migrate a map that is still in use, for example because it was created by Atomix
    /// 0.1.0 or stores older types:
    ///
    /// 1. While clients are still writing to `old`, call `copy_from`. Then call [`Copying::catch_up`]
    ///    repeatedly until it reports only a few changes.
    /// 2. Stop all writes to `old`. One way to do this is to have every writer hold a [read-write
    ///    lock](https://docs.rs/atomix-coordination) for reading, and to acquire that lock for writing now.
    /// 3. Call [`Copying::finish`], and have all clients write to this map from then on.
    ///
    /// Keys that exist only in this map are kept. Values keep their [unknown
    /// fields](crate::map#unknown-fields).
    ///
    /// Each entry keeps its remaining TTL, unless this handle has a TTL, which it then gets instead. Reading
    /// an entry's TTL is as expensive as a write. Only `finish` copies the effect of `renew` and `persist`,
    /// so it reads the TTL of every entry again.
    ///
    /// If your application crashes during the migration, `old` is unchanged. You must
    /// [`clear`](DistributedMap::clear) this map before you start again, because it may contain keys that
    /// clients have since removed from `old`.
    ///
    #[doc = example!(r#"
# let old: DistributedMap<String, u64> = DistributedMap::open(&session, "/old").await?;
old.put("a", &1).await?;
let mut copying = map.copy_from(&old).await?;
old.put("b", &2).await?;
copying.catch_up().await?;
old.remove("a").await?; // This is the last write to the old map.
copying.finish().await?;
assert_eq!(map.entries().await?, [("b".to_owned(), 2)]);
"#)]
    ///
    /// # Errors
    /// Fails with [`MapError::Unreadable`] if an entry of `old` can't be decoded. This method can also fail
    /// for the same reasons as [`DistributedMap::put`]. If some entries may already have been copied, the
    /// error's `is_unknown()` is `true`.
    pub fn copy_from(
        &self,
        old: &DistributedMap<K, V>,
    ) -> impl Future<Output = Result<Copying<K, V>, MapError>> + Send + use<K, V> {
        let view = old.view();
        let old = old.clone();
        let new = self.clone();
        async move {
            let (view, copied) = (view.await?, vec![OrdMap::new()]);
            let mut copying = Copying { old, view, new, copied, expiring: BTreeSet::new() };
            copying.catch_up().await?;
            Ok(copying)
        }
    }
}

/// An unfinished migration from one map to another, returned by [`DistributedMap::copy_from`].
///
/// Further changes to the old map are only copied when you call [`catch_up`](Self::catch_up) or
/// [`finish`](Self::finish).
#[must_use = "later changes to the old map aren't copied unless you call `catch_up` or `finish`"]
pub struct Copying<K, V> {
    old: DistributedMap<K, V>,
    view: MapView<K, V>,
    new: DistributedMap<K, V>,
    /// Snapshots of the old map: one from the last successful `catch_up`, and one from each later call that
    /// didn't finish. An unfinished call may have copied only some keys, so `catch_up` must compare the
    /// current contents with every snapshot.
    copied: Vec<OrdMap<Bytes, Entry>>,
    /// The keys that were ever copied with a TTL. Their copies may have expired or have an outdated TTL.
    expiring: BTreeSet<Bytes>,
}

impl<K, V> Copying<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Copies all changes to the old map that completed before this call, and returns how many changes were
    /// copied.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::copy_from`]. After an error, you can call this method
    /// again to copy whatever is still missing.
    pub async fn catch_up(&mut self) -> Result<usize, MapError> {
        self.copy(false).await
    }

    /// Copies the keys that have changed, and returns their number. If `is_last` is set, also brings the TTLs
    /// of the other keys up to date.
    async fn copy(&mut self, is_last: bool) -> Result<usize, MapError> {
        self.view.refresh().await?;
        let held = self.view.held();
        if !self.copied.last().is_some_and(|last| last.ptr_eq(&held)) {
            self.copied.push(held.clone());
        }
        let changed: BTreeMap<_, _> = (self.copied.iter().flat_map(|copied| copied.diff(&held)))
            .map(|change| match change {
                DiffItem::Add(key, entry)
                | DiffItem::Update { new: (key, entry), .. }
                | DiffItem::Remove(key, entry) => (key.clone(), entry.clone()),
            })
            .collect();
        let copies_ttls =
            matches!(self.old.backend, MapBackend::Table(_)) && self.new.lifetime.keep_ms.is_none();
        let mut entries = Vec::from_iter(&changed);
        if is_last && copies_ttls {
            entries.extend(held.iter().filter(|(key, _)| !changed.contains_key(*key)));
        }
        let mut writes = Writes::default();
        'batches: for batch in entries.chunks(MAX_OUTSTANDING) {
            let mut ttls = Vec::new();
            for &(key, _) in batch {
                let is_needed = copies_ttls && held.contains_key(key);
                ttls.push(OptionFuture::from(is_needed.then(|| self.old.time_left(Ok(key.clone())))));
            }
            for (&(key, entry), ttl) in batch.iter().zip(ttls) {
                let assumed = if held.contains_key(key) { Ttl::Unlimited } else { Ttl::Absent };
                let write = match ttl.await.unwrap_or(Ok(assumed)) {
                    Ok(Ttl::Unlimited) if !changed.contains_key(key) && !self.expiring.contains(key) => {
                        continue;
                    }
                    Ok(ttl) => self.submit(key, entry, ttl),
                    Err(error) => Err(error),
                };
                match write {
                    Ok(write) => writes.outstanding.push_back(write),
                    Err(error) => writes.failure = Some(error.with_effect(Effect::NotDone)),
                }
                writes.wait_until(MAX_OUTSTANDING - 1).await;
                if writes.failure.is_some() {
                    break 'batches;
                }
            }
        }
        writes.finish().await?;
        self.copied = vec![held.clone()];
        Ok(changed.len())
    }

    /// Submits the write that copies one entry, or removes it if `ttl` says that the entry is gone.
    fn submit(&mut self, key: &Bytes, entry: &Entry, ttl: Ttl) -> Result<PendingWrite, MapError> {
        let old = &self.old.backend;
        let lifetime = match ttl {
            Ttl::Absent => {
                let key: K = read_key(old.encoding(), key, entry)?;
                return Ok(self.new.unset(&key, When::Always)?);
            }
            Ttl::Remaining(remaining) => {
                self.expiring.insert(key.clone());
                Lifetime::of(remaining)
            }
            Ttl::Unlimited if self.expiring.contains(key) => Lifetime::default(),
            Ttl::Unlimited => self.new.lifetime,
        };
        let (key, value): (K, V) = read_pair(old.encoding(), key, entry)?;
        let encoding = self.new.backend.encoding();
        let stored = matches!(old, MapBackend::Table(_)).then_some(&entry.value);
        let (key, value) = (encoding.new_key::<K, K>(&key)?, encoding.value_replacing(&value, stored)?);
        Ok(self.new.submit_with(key, Some(value), When::Always, lifetime))
    }

    /// Copies the remaining changes and completes the migration.
    ///
    /// You must stop all writes to the old map before you call this method. The old map is left as it is
    /// until you delete it.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::copy_from`]. After an error, you must clear the new
    /// map and start the migration again.
    pub async fn finish(mut self) -> Result<(), MapError> {
        self.copy(true).await.map(drop)
    }
}

/// Tracks the writes of one call to [`Copying::catch_up`].
#[derive(Default)]
struct Writes {
    outstanding: VecDeque<PendingWrite>,
    /// The number of writes that took effect, or whose outcome is unknown.
    effective: usize,
    /// The error that stopped the copy, if any.
    failure: Option<MapError>,
}

impl Writes {
    /// Waits until at most `max` writes are in flight.
    async fn wait_until(&mut self, max: usize) {
        while self.outstanding.len() > max
            && let Some(write) = self.outstanding.pop_front()
        {
            let error = write.reply.await.err();
            self.effective += usize::from(!error.as_ref().is_some_and(MapError::is_not_done));
            self.failure = self.failure.take().or(error);
        }
    }

    /// Waits for all remaining writes. This is necessary even after a failure, because the writes that follow
    /// the failed one also determine whether the call as a whole had any effect.
    async fn finish(mut self) -> Result<(), MapError> {
        self.wait_until(0).await;
        match self.failure {
            None => Ok(()),
            Some(error) if self.effective == 0 || error.is_unknown() => Err(error),
            Some(error) => Err(error.after_steps(&format!("up to {} changes were copied", self.effective))),
        }
    }
}

impl<K, V> fmt::Debug for Copying<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copying")
            .field("from", &self.old.backend.path())
            .field("to", &self.new)
            .finish_non_exhaustive()
    }
}
