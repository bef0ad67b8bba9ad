//! Contract rows for sets and multimaps. Their values are stored as map keys, so the size limit for keys
//! applies to them.

use atomix::{Consistency, DistributedMultiMap, DistributedSet};

use super::lasts;
use crate::contract::frame::{Item, Table, TableOf, burst};

pub(super) fn set() -> Table {
    let table = TableOf::new(async |x| x.atomix.set::<Item>(&x.path).await)
        .reset(async |set, x| Ok(tokio::try_join!(set.clear(), set.add(&x.key()))?))
        .contents(async |set, _| Ok(set.range(..).all().await?))
        .reader(async |set, _| {
            let mut changes = set.watch().await?;
            loop {
                changes.next().await?;
            }
        })
        .order(async |set, _| {
            // Each call finds the value of the call before.
            burst(&**set, async |set: &DistributedSet<Item>, n| {
                let (_, found) = tokio::try_join!(set.add(&n.into()), set.remove(&(n - 1).into()))?;
                Ok(if found { n } else { 0 })
            })
            .await
        });
    rows!(table, |set, x| {
        DistributedSet {
            writes add: set.add(&x.new_key()).await?;
            writes add_for: set.add_for(&x.new_key(), x.time()).await?;
            writes remove: set.remove(&x.key()).await?;
            writes clear: set.clear().await?;
            writes with_ttl: set.with_ttl(x.time()).add(&x.new_key()).await?;
            writes fenced: { let guard = x.guard().await?; set.fenced(&guard).add(&x.new_key()).await? };
            calls renew: set.renew(&x.key(), x.time()).await?;
            calls persist: set.persist(&x.key()).await?;
            calls ttl: { set.add_for(&x.key(), x.time()).await?; assert!(lasts(set.ttl(&x.key()).await?, x.time())) };
            calls contains: set.contains(&x.key()).await?;
            calls len: set.len().await?;
            calls is_empty: set.is_empty().await?;
            calls with_consistency: set.with_consistency(Consistency::Sequential).len().await?;
            calls range: set.range(x.key()..).all().await?;
            calls watch: set.watch().await?;
            calls view: assert!(set.view().await?.contains_key(&x.key())?);
        }
        SetStream {
            calls next: { let mut changes = set.watch().await?; set.add(&x.new_key()).await?; changes.next().await? };
            waits next: set.watch().await?.next().await?;
            calls resubscribing: set.watch().await?.current_first().resubscribing().next().await?;
            calls current_first: set.watch().await?.current_first().next().await?;
            calls syncing: set.watch().await?.syncing().next().await?;
        }
    })
}

pub(super) fn multimap() -> Table {
    let table = TableOf::new(async |x| x.atomix.multimap::<Item, Item>(&x.path).await)
        .value_limit(256 << 10)
        .reset(async |map, x| Ok(tokio::try_join!(map.clear(), map.put(&x.key(), &x.old()))?))
        .contents(async |map, _| Ok(map.pairs().all().await?))
        .reader(async |map, _| {
            let mut changes = map.watch().await?;
            loop {
                changes.next().await?;
            }
        })
        .order(async |map, _| {
            burst(&**map, async |map: &DistributedMultiMap<Item, Item>, n| {
                let key = Item::from(0);
                let (_, found) =
                    tokio::try_join!(map.put(&key, &n.into()), map.remove(&key, &(n - 1).into()))?;
                Ok(if found { n } else { 0 })
            })
            .await
        });
    rows!(table, |map, x| {
        DistributedMultiMap {
            writes put: map.put(&x.key(), &x.value()).await?;
            writes put_for: map.put_for(&x.key(), &x.value(), x.time()).await?;
            writes remove: map.remove(&x.key(), &x.old()).await?;
            writes remove_all: map.remove_all(&x.key()).await?;
            writes clear: map.clear().await?;
            writes with_ttl: map.with_ttl(x.time()).put(&x.key(), &x.value()).await?;
            writes fenced: { let guard = x.guard().await?; map.fenced(&guard).put(&x.key(), &x.value()).await? };
            calls renew: map.renew(&x.key(), &x.old(), x.time()).await?;
            calls persist: map.persist(&x.key(), &x.old()).await?;
            calls ttl: { map.renew(&x.key(), &x.old(), x.time()).await?; assert!(lasts(map.ttl(&x.key(), &x.old()).await?, x.time())) };
            calls get: map.get(&x.key()).await?;
            calls contains: map.contains(&x.key(), &x.old()).await?;
            calls contains_key: map.contains_key(&x.key()).await?;
            calls len: map.len().await?;
            calls is_empty: map.is_empty().await?;
            calls pairs: map.pairs().all().await?;
            calls with_consistency: map.with_consistency(Consistency::Sequential).len().await?;
            calls watch: map.watch().await?.current_first().next().await?;
            calls watch_key: map.watch_key(&x.key()).await?.current_first().next().await?;
        }
    })
}
