//! A workload for maps. Clients run random operations, and maintain a local copy of a map by watching its
//! changes.

use std::collections::BTreeMap;
use std::fmt::Debug;

use atomix_collections::tables::Table;
use atomix_collections::tables::op::KnowsSet;
use atomix_collections::{DistributedMap, MapChange, Versioned};
use atomix_resource::{Consistency, Handle, Sharing};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{MAP, MapCopy, Pass, User};
use crate::sim::checks::{Check, Invariant};
use crate::sim::workload::kinds::Kinds;
use crate::sim::workload::operation::SharedResource;
use crate::sim::workload::raw_bytes::Raw;

/// Number of operations before a client opens the map again.
const ROUNDS: usize = 15;

impl User {
    /// Writes and reads a map.
    pub(super) async fn write(&mut self) -> Pass {
        let map = DistributedMap::open(&self.session, MAP).await?;
        for _ in 0..ROUNDS {
            self.think().await?;
            self.write_once(&map).await?;
        }
        drop(map);
        self.delete(MAP).await
    }

    /// Executes a random operation. The reference copy checks the result.
    async fn write_once(&mut self, map: &DistributedMap<u64, u64>) -> Check {
        let key = &self.random.below(self.settings.keys);
        let value = &self.random.next();
        let guard = self.board.borrow().held.last().copied().filter(|_| self.random.chance(0.5));
        let map = guard.map_or_else(|| map.clone(), |guard| map.fenced(&guard));
        match self.random.below(19) {
            0..=3 => drop(map.put(key, value).await),
            4 => {
                let _ = map.set(key, value).await;
                self.ask_for_set().await;
            }
            5 => drop(map.put_if_absent(key, value).await),
            6 => drop(map.replace(key, value).await),
            7 => drop(map.remove(key).await),
            8 => drop(map.clear().await),
            9 => drop(map.get(key).await),
            10 => drop(map.contains_key(key).await),
            11 => drop(map.len().await),
            12 => drop(map.entries().await),
            13 => drop(map.remove_range(*key..key + 2).await),
            14 => drop(map.remove_value(key, value).await),
            15 => self.mirror(&map).await?,
            _ => {
                let Ok(Some(held)) = map.get_versioned(key).await else { return Ok(()) };
                let _ = map.replace_if(key, held.version, value).await;
            }
        }
        Ok(())
    }

    /// Asks whether the servers support `Set`, as a client of version 0.1.6 does.
    async fn ask_for_set(&self) {
        if let Ok(table) = Handle::<Table>::open(&self.session, MAP, &(), Sharing::Shared).await {
            let _ = table.query(&KnowsSet {}, Consistency::Causal).await;
        }
    }

    /// When a write completes, the client's view contains it.
    async fn mirror(&mut self, map: &DistributedMap<u64, u64>) -> Check {
        let Ok(view) = map.view().await else { return Ok(()) };
        // No other client writes this key.
        let own = self.random.next() | 1 << 63;
        // Other clients may clear the map.
        if map.put(&own, &1).await.is_ok() && view.is_confirmed() && view.contains_key(&own) == Ok(true) {
            let held = view.get(&own);
            check!(Invariant::EventDelivery, held == Ok(Some(1)), "a view has {held:?}, not its own write")?;
        }
        let _ = map.remove(&own).await;
        Ok(())
    }

    /// Keeps a copy of a map or of one key.
    pub(super) async fn follow(&mut self) -> Pass {
        let map = DistributedMap::<u64, u64>::open(&self.session, MAP).await?;
        let key = self.one_key();
        self.keep(&map, key, &MapCopy::default()).await
    }

    /// Does the same with the map that all users share. Finally, the copy is compared with the map.
    pub(super) async fn follow_shared(&mut self) -> Pass {
        let path = SharedResource::Map.path();
        if self.settings.kinds() == Kinds::Legacy {
            let map = Handle::open(&self.session, &path, &(), Sharing::Shared).await?;
            let key = self.one_key().map(|key| Raw(Kinds::Legacy.key(key)));
            let copy = self.board.borrow().legacy_copy.clone();
            return self.keep(&DistributedMap::from_legacy(map), key, &copy).await;
        }
        let map = DistributedMap::open(&self.session, &path).await?;
        let key = self.one_key();
        let copy = self.board.borrow().current_copy.clone();
        self.keep(&map, key, &copy).await
    }

    fn one_key(&mut self) -> Option<u64> {
        let one = self.random.chance(0.3);
        let key = self.random.below(self.settings.keys);
        one.then_some(key)
    }

    async fn keep<K, V>(&mut self, map: &DistributedMap<K, V>, key: Option<K>, copy: &MapCopy<K, V>) -> Pass
    where
        K: Serialize + DeserializeOwned + Clone + Ord,
        V: Serialize + DeserializeOwned + Clone + PartialEq + Debug,
    {
        let stream = match &key {
            Some(key) => map.watch_key(key).await,
            None => map.watch().await,
        };
        let mut stream = stream?.current_first();
        while let Ok(change) = stream.next().await {
            take(&mut copy.borrow_mut().get_or_insert_with(|| (key.clone(), BTreeMap::new())).1, change)?;
            if self.random.chance(0.01) && !self.rests() {
                break;
            }
        }
        copy.replace(None);
        Ok(())
    }
}

/// Applies a change to the copy. Fails if the change does not fit.
fn take<K: Ord, V: PartialEq + Debug>(
    copy: &mut BTreeMap<K, Versioned<V>>,
    change: MapChange<K, V>,
) -> Check {
    let (before, expected) = match change {
        MapChange::Current { key, entry } | MapChange::Added { key, entry } => {
            (copy.insert(key, entry), None)
        }
        MapChange::Updated { key, old, new } => (copy.insert(key, new), Some(old)),
        MapChange::Removed { key, old, .. } => (copy.remove(&key), old),
        MapChange::Cleared { .. } => {
            copy.clear();
            (None, None)
        }
    };
    check!(
        Invariant::EventDelivery,
        before == expected,
        "a watch says that a key held {expected:?}, and had told of {before:?}"
    )
}
