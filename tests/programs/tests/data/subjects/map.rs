//! Connects maps, including their watches and views, to the linearizability checker.

use std::time::Duration;

use atomix::collections::map::MapView;
use atomix::{Atomix, Consistency, DistributedMap, LockGuard, MapChange, MapError, MapStream, Versioned};
use tokio::time::timeout;

use crate::data::item::Item;
use crate::data::linearizability::{ALL_KEYS, Change, Client, Pending, Subject, Table};
use crate::data::program::Step;

const KEYS: i64 = 6;
/// Size of a large item. All entries fit into one page, so each read and each removal is atomic.
const LARGE_KIB: usize = 40;

pub(super) struct Map {
    map: DistributedMap<i64, Item>,
    /// Opened once. A client that recovers keeps it.
    view: MapView<i64, Item>,
}

impl Subject for Map {
    const KIND: &str = "map";
    const METHODS: &str = "put put_if_absent replace replace_if remove remove_if remove_range clear update \
        replace_value remove_value get get_or_default get_versioned contains_key len is_empty entries range \
        watch watch_key watch_range fenced view.read view.refresh view.changed";

    async fn open(atomix: &Atomix) -> Step<Self> {
        let map = atomix.map("/map").await?;
        Ok(Map { view: map.view().await?, map })
    }

    fn reading(&self, consistency: Consistency) -> Option<Self> {
        Some(Map { map: self.map.with_consistency(consistency), view: self.view.clone() })
    }

    fn guarded(&self, guard: &LockGuard) -> Option<Self> {
        Some(Map { map: self.map.fenced(guard), view: self.view.clone() })
    }

    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let key = client.program.random(0..KEYS);
        let item = client.item(key, LARGE_KIB);
        let put = client.write("put", self.map.put(&key, &item), move |table| table.set(key, Some(item)));
        Box::pin(async { put.await.map(drop) })
    }

    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let entries = client.read("entries", self.map.entries(), |table| table.entries(..));
        Box::pin(async { entries.await.map(drop) })
    }

    async fn call(&self, client: &Client<'_>) -> Step {
        let key = client.program.random(0..KEYS);
        match client.program.random(0..9) {
            0..3 => self.change(client, key).await,
            3..5 => self.exchange(client, key).await,
            5..7 => self.query(client, key).await,
            _ => self.follow(client, key).await,
        }
    }
}

impl Map {
    async fn change(&self, client: &Client<'_>, key: i64) -> Step {
        let map = &self.map;
        let item = client.item(key, LARGE_KIB);
        match client.program.random(0..10) {
            0..3 => {
                let model = move |table: &mut Table| table.get(key).or_else(|| table.set(key, Some(item)));
                client.write("put_if_absent", map.put_if_absent(&key, &item), model).await.map(drop)
            }
            3..5 => {
                let model = move |table: &mut Table| table.get(key).and_then(|_| table.set(key, Some(item)));
                client.write("replace", map.replace(&key, &item), model).await.map(drop)
            }
            5 => client.write("remove", map.remove(&key), move |table| table.set(key, None)).await.map(drop),
            6 => {
                let model = move |table: &mut Table| table.remove_range(key..key + 2).len();
                client.write("remove_range", map.remove_range(key..key + 2), model).await.map(drop)
            }
            7 => client.write("clear", map.clear(), Table::clear).await,
            _ => {
                let update = async {
                    let mut last = None;
                    let change = |old| {
                        last = old;
                        Some(item)
                    };
                    assert_eq!(map.update(&key, change).await?, Some(item));
                    Ok::<_, MapError>(last)
                };
                client.write("update", update, move |table| table.set(key, Some(item))).await.map(drop)
            }
        }
    }

    /// Reads an entry, and writes if it is still the same. Items are unique, so an item stands for its
    /// version.
    async fn exchange(&self, client: &Client<'_>, key: i64) -> Step {
        let map = &self.map;
        let mut seen = None;
        let get = async {
            seen = map.get_versioned(&key).await?;
            Ok::<_, MapError>(seen.map(|entry| entry.value))
        };
        client.read("get_versioned", get, move |table| table.get(key)).await?;
        let Some(Versioned { value: old, version }) = seen else { return Ok(()) };
        if client.program.one_in(2) {
            client.program.beat().await;
        }
        let new = client.item(key, LARGE_KIB);
        let replace = move |table: &mut Table| table.exchange(key, Some(old), Some(new));
        let remove = move |table: &mut Table| table.exchange(key, Some(old), None);
        match client.program.random(0..4) {
            0 => {
                let call = async {
                    let later = map.replace_if(&key, version, &new).await?;
                    assert!(later.is_none_or(|later| later > version), "{later:?} follows {version:?}");
                    Ok::<_, MapError>(later.is_some())
                };
                client.write("replace_if", call, replace).await
            }
            1 => client.write("remove_if", map.remove_if(&key, version), remove).await,
            2 => client.write("replace_value", map.replace_value(&key, &old, &new), replace).await,
            _ => client.write("remove_value", map.remove_value(&key, &old), remove).await,
        }
        .map(drop)
    }

    async fn query(&self, client: &Client<'_>, key: i64) -> Step {
        let map = &self.map;
        let default = Item::small(-1);
        match client.program.random(0..6) {
            0 => client.read("get", map.get(&key), move |table| table.get(key)).await.map(drop),
            1 => {
                let model = move |table: &Table| table.get(key).unwrap_or(default);
                client.read("get_or_default", map.get_or_default(&key, default), model).await.map(drop)
            }
            2 => client
                .read("contains_key", map.contains_key(&key), move |table| table.has(key))
                .await
                .map(drop),
            3 => client.read("len", map.len(), Table::len).await.map(drop),
            4 => client.read("is_empty", map.is_empty(), |table| table.len() == 0).await.map(drop),
            _ => {
                let model = move |table: &Table| table.entries(..=key).into_iter().rev().take(2).collect();
                client.read("range", map.range(..=key).backwards().limit(2).all(), model).await.map(drop)
            }
        }
    }

    async fn follow(&self, client: &Client<'_>, key: i64) -> Step {
        let Map { map, view } = self;
        match client.program.random(0..9) {
            0 => client.watch("watch", ALL_KEYS, map.watch(), next_change).await,
            1 => client.watch("watch_key", key..key + 1, map.watch_key(&key), next_change).await,
            2 => client.watch("watch_range", key..key + 3, map.watch_range(key..key + 3), next_change).await,
            3 => {
                if let Ok(changed) = timeout(Duration::from_millis(300), view.changed()).await {
                    changed?;
                    client.mark("view.changed");
                }
                Ok(())
            }
            4 | 5 => {
                let refresh = async {
                    view.refresh().await?;
                    view.entries()
                };
                // The copy has all that completed before the call, whatever the consistency of the map.
                client.linearizable().read("view.refresh", refresh, |table| table.entries(..)).await.map(drop)
            }
            _ if view.is_confirmed() => {
                let copy = (view.entries()?, view.get(&key)?, view.contains_key(&key)?, view.len()? as u64);
                assert_eq!(view.is_empty()?, copy.0.is_empty());
                let model =
                    move |table: &Table| (table.entries(..), table.get(key), table.has(key), table.len());
                client.read_copy("view.read", copy, model).await
            }
            _ => Ok(()),
        }
    }
}

async fn next_change(stream: &mut MapStream<i64, Item>) -> Step<Change> {
    let (key, old, new) = match stream.next().await? {
        MapChange::Added { key, entry } => (key, None, Some(entry)),
        MapChange::Updated { key, old, new } => (key, Some(old), Some(new)),
        MapChange::Removed { key, old, .. } => (key, old, None),
        MapChange::Cleared { .. } => return Ok(Change::Cleared),
        current @ MapChange::Current { .. } => panic!("a stream of changes returns {current:?}"),
    };
    assert!(old.iter().chain(&new).all(|entry| entry.value.id % 10 == key), "{key}: {old:?} to {new:?}");
    assert!(old.zip(new).is_none_or(|(old, new)| old.version < new.version), "{old:?} to {new:?}");
    Ok(Change::Entry(old.map(|old| old.value), new.map(|new| new.value)))
}
