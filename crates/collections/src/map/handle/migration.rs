//! Copies the entries of one map to another while clients keep writing to the old one.
//!
//! The migration keeps a view of the old map. Each call to `catch_up` compares the view with the contents
//! that were last copied, and writes the differences to the new map.

use std::collections::VecDeque;
use std::fmt;

use atomix_resource::{Effect, OrdMap};
use bytes::Bytes;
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
    /// Keys that exist only in this map are kept. The entries' TTLs aren't copied; each entry gets this
    /// handle's TTL instead, if the handle has one. Values keep their [unknown
    /// fields](crate::map#unknown-fields).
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
        let old = old.backend.clone();
        let new = self.clone();
        async move {
            let mut copying = Copying { old, view: view.await?, new, copied: vec![OrdMap::new()] };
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
    old: MapBackend,
    view: MapView<K, V>,
    new: DistributedMap<K, V>,
    /// Snapshots of the old map: one from the last successful `catch_up`, and one from each later call that
    /// didn't finish. An unfinished call may have copied only some keys, so `catch_up` must compare the
    /// current contents with every snapshot.
    copied: Vec<OrdMap<Bytes, Entry>>,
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
        self.view.refresh().await?;
        let held = self.view.held();
        let mut writes = Writes::default();
        let mut number = 0;
        if !self.copied.last().is_some_and(|last| last.ptr_eq(&held)) {
            self.copied.push(held.clone());
        }
        for change in self.copied.iter().flat_map(|copied| copied.diff(&held)).collect::<Vec<_>>() {
            match self.submit(change) {
                Ok(write) => writes.outstanding.push_back(write),
                Err(error) => writes.failure = Some(error.with_effect(Effect::NotDone)),
            }
            number += 1;
            writes.wait_until(MAX_OUTSTANDING - 1).await;
            if writes.failure.is_some() {
                break;
            }
        }
        writes.finish().await?;
        self.copied = vec![held];
        Ok(number)
    }

    /// Submits the write that copies one change.
    fn submit(&self, change: DiffItem<'_, '_, Bytes, Entry>) -> Result<PendingWrite, MapError> {
        match change {
            DiffItem::Add(key, entry) | DiffItem::Update { new: (key, entry), .. } => {
                let (key, value): (K, V) = read_pair(self.old.encoding(), key, entry)?;
                let encoding = self.new.backend.encoding();
                let stored = matches!(self.old, MapBackend::Table(_)).then_some(&entry.value);
                let (key, value) =
                    (encoding.new_key::<K, K>(&key)?, encoding.value_replacing(&value, stored)?);
                Ok(self.new.submit(key, Some(value), When::Always))
            }
            DiffItem::Remove(key, entry) => {
                let key: K = read_key(self.old.encoding(), key, entry)?;
                Ok(self.new.unset(&key, When::Always)?)
            }
        }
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
        self.catch_up().await.map(drop)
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
            .field("from", &self.old.path())
            .field("to", &self.new)
            .finish_non_exhaustive()
    }
}
