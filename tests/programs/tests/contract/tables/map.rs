//! Contract rows for maps, including their ranges, streams and views.

use atomix::collections::map::{MapView, Prefix};
use atomix::{Consistency, DistributedMap, Version};

use super::lasts;
use crate::contract::frame::{Input, Item, Step, Table, TableOf, burst, user_code};

type Map = DistributedMap<Item, Item>;

fn table() -> TableOf<Map> {
    TableOf::new(async |x| x.atomix.map::<Item, Item>(&x.path).await)
        .reset(async |map, x| Ok(tokio::try_join!(map.clear(), map.put(&x.key(), &x.old()))?))
        .contents(async |map, _| Ok(map.entries().await?))
        .reader(async |map, _| {
            let mut changes = map.watch().await?;
            loop {
                changes.next().await?;
            }
        })
}

pub(super) fn map() -> Table {
    let table = table().order(async |map, _| {
        burst(&**map, async |map: &Map, n| {
            Ok(map.put(&0.into(), &n.into()).await?.map_or(0, |old| old.number()))
        })
        .await
    });
    rows!(table, |map, x| {
        DistributedMap {
            writes put: map.put(&x.key(), &x.value()).await?;
            writes set: map.set(&x.key(), &x.value()).await?;
            writes put_for: map.put_for(&x.key(), &x.value(), x.time()).await?;
            writes put_if_absent: map.put_if_absent(&x.new_key(), &x.value()).await?;
            writes replace: map.replace(&x.key(), &x.value()).await?;
            writes replace_if: map.replace_if(&x.key(), version(map, x).await?, &x.value()).await?;
            writes replace_value: map.replace_value(&x.key(), &x.old(), &x.value()).await?;
            writes update: map.update(&x.key(), |_| { user_code("a closure"); Some(x.value()) }).await?;
            writes try_update: map.try_update(&x.key(), |_| { user_code("a closure"); Step::Ok(Some(x.value())) }).await??;
            writes get_and_put: map.get_and_put(&x.key(), &x.value()).await?;
            writes remove: map.remove(&x.key()).await?;
            writes remove_if: map.remove_if(&x.key(), version(map, x).await?).await?;
            writes remove_value: map.remove_value(&x.key(), &x.old()).await?;
            writes remove_range: map.remove_range(x.key()..).await?;
            writes clear: map.clear().await?;
            writes with_ttl: map.with_ttl(x.time()).put(&x.key(), &x.value()).await?;
            writes keeping_ttl: map.with_ttl(x.time()).keeping_ttl().put(&x.key(), &x.value()).await?;
            writes fenced: { let guard = x.guard().await?; map.fenced(&guard).put(&x.key(), &x.value()).await? };
            calls renew: map.renew(&x.key(), x.time()).await?;
            calls persist: map.persist(&x.key()).await?;
            calls ttl: { map.renew(&x.key(), x.time()).await?; assert!(lasts(map.ttl(&x.key()).await?, x.time())) };
            calls get: map.get(&x.key()).await?;
            calls get_or_default: map.get_or_default(&x.key(), Item::default()).await?;
            calls get_versioned: map.get_versioned(&x.key()).await?;
            calls contains_key: map.contains_key(&x.key()).await?;
            calls len: map.len().await?;
            calls is_empty: map.is_empty().await?;
            calls entries: map.entries().await?;
            calls with_consistency: map.with_consistency(Consistency::Sequential).get(&x.key()).await?;
            calls range: map.range(x.key()..).all().await?;
            calls starting_with: x.atomix.map::<String, Item>(&x.path).await?.starting_with("0").all().await?;
        }
        Entries {
            calls next: map.range(..).next().await.transpose()?;
            calls all: map.range(Prefix("0")).all().await?;
            calls backwards: map.range(..).backwards().all().await?;
            calls limit: map.range(..).limit(1).all().await?;
        }
    })
}

pub(super) fn streams_and_views() -> Table {
    rows!(table(), |map, x| {
        MapStream {
            calls next: { let mut changes = map.watch().await?; put(map, x).await?; changes.next().await? };
            waits next: map.watch().await?.next().await?;
            calls resubscribing: map.watch().await?.current_first().resubscribing().next().await?;
            calls current_first: map.watch().await?.current_first().next().await?;
            calls syncing: map.watch().await?.syncing().next().await?;
        }
        SyncStream {
            calls next: { let mut items = map.watch().await?.syncing(); while !matches!(items.next().await?, atomix::SyncItem::Synced) {} };
        }
        DistributedMap {
            calls watch: map.watch().await?;
            calls watch: { drop(map.watch()); map.watch().await? };
            calls watch_key: { let mut changes = map.watch_key(&x.key()).await?; put(map, x).await?; changes.next().await? };
            calls watch_range: { let mut changes = map.watch_range(x.key()..).await?; put(map, x).await?; changes.next().await? };
            calls with_queue: map.with_queue(1).watch().await?;
            calls view: map.view().await?;
            calls copy_from: copy(x).await?.copy_from(map).await?;
        }
        Resubscribing {
            calls next: { let mut changes = map.watch().await?.resubscribing(); put(map, x).await?; changes.next().await? };
            waits next: map.watch().await?.resubscribing().next().await?;
        }
        Copying {
            calls catch_up: { let mut copying = copy(x).await?.copy_from(map).await?; put(map, x).await?; copying.catch_up().await? };
            calls finish: copy(x).await?.copy_from(map).await?.finish().await?;
        }
        MapView {
            calls get: assert!(written_view(map, x).await?.get(&x.key())?.is_some_and(|value| value.number() > 0));
            calls entries: assert_eq!(map.view().await?.entries()?.len(), 1);
            calls iter: assert_eq!(map.view().await?.iter().collect::<Result<Vec<_>, _>>()?.len(), 1);
            calls contains_key: assert!(map.view().await?.contains_key(&x.key())?);
            calls is_confirmed: map.view().await?.is_confirmed();
            calls allowing_old: map.view().await?.allowing_old().get(&x.key())?;
            calls has_changed: assert!(written_view(map, x).await?.has_changed());
            calls refresh: map.view().await?.refresh().await?;
            calls changed: written_view(map, x).await?.changed().await?;
            waits changed: map.view().await?.changed().await?;
        }
    })
}

async fn put(map: &Map, x: &Input) -> Step {
    Ok(map.put(&x.key(), &x.value()).await.map(drop)?)
}

/// Returns the version of the stored entry. If a concurrent call has removed it, stores it again.
async fn version(map: &Map, x: &Input) -> Step<Version> {
    loop {
        match map.get_versioned(&x.key()).await? {
            Some(entry) => return Ok(entry.version),
            None => map.put_if_absent(&x.key(), &x.old()).await?,
        };
    }
}

/// Returns a view that has seen a write.
async fn written_view(map: &Map, x: &Input) -> Step<MapView<Item, Item>> {
    let view = map.view().await?;
    put(map, x).await?;
    view.refresh().await?;
    Ok(view)
}

/// Opens the target of a copy.
async fn copy(x: &Input) -> Step<Map> {
    x.atomix.map(&format!("{}-copy", x.path)).await
}
