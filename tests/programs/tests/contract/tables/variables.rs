//! Contract rows for values, counters and ID generators.

use atomix::{Consistency, DistributedIdGenerator, DistributedLong, DistributedValue, Version};

use super::lasts;
use crate::contract::frame::{Input, Item, Step, Table, TableOf, burst, user_code};

pub(super) fn value() -> Table {
    let table = TableOf::new(async |x| x.atomix.value::<Item>(&x.path).await)
        .reset(async |value, x| Ok(value.set(&x.old()).await?))
        .contents(async |value, _| Ok(value.get().await?))
        .reader(async |value, _| {
            let mut values = value.watch().await?;
            loop {
                values.next().await?;
            }
        })
        .order(async |value, _| {
            burst(&**value, async |value: &DistributedValue<Item>, n| {
                Ok(value.get_and_set(&n.into()).await?.map_or(0, |old| old.number()))
            })
            .await
        });
    rows!(table, |value, x| {
        DistributedValue {
            writes set: value.set(&x.value()).await?;
            writes set_for: value.set_for(&x.value(), x.time()).await?;
            writes get_and_set: value.get_and_set(&x.value()).await?;
            writes compare_and_set: value.compare_and_set(Some(&x.old()), Some(&x.value())).await?;
            writes update: value.update(|_| { user_code("a closure"); Some(x.value()) }).await?;
            writes try_update: value.try_update(|_| { user_code("a closure"); Step::Ok(Some(x.value())) }).await??;
            writes replace_if: value.replace_if(version(value, x).await?, &x.value()).await?;
            writes remove_if: value.remove_if(version(value, x).await?).await?;
            writes with_ttl: value.with_ttl(x.time()).set(&x.value()).await?;
            writes keeping_ttl: value.with_ttl(x.time()).keeping_ttl().set(&x.value()).await?;
            writes clear: value.clear().await?;
            writes fenced: { let guard = x.guard().await?; value.fenced(&guard).set(&x.value()).await? };
            calls renew: value.renew(x.time()).await?;
            calls persist: value.persist().await?;
            calls ttl: { value.renew(x.time()).await?; assert!(lasts(value.ttl().await?, x.time())) };
            calls get_versioned: value.get_versioned().await?;
            calls get: value.get().await?;
            calls with_consistency: value.with_consistency(Consistency::Sequential).get().await?;
            calls watch: value.watch().await?.next().await?;
        }
        Values {
            calls next: { let mut values = value.watch().await?; value.set(&x.value()).await?; values.next().await?; values.next().await? };
            calls resubscribing: value.watch().await?.resubscribing().next().await?;
            waits next: { let mut values = value.watch().await?; values.next().await?; values.next().await? };
        }
    })
}

/// Returns the version of the stored value. If a concurrent call has removed it, stores it again.
async fn version(value: &DistributedValue<Item>, x: &Input) -> Step<Version> {
    loop {
        match value.get_versioned().await? {
            Some(stored) => return Ok(stored.version),
            None => value.set(&x.old()).await?,
        }
    }
}

pub(super) fn long() -> Table {
    let table = TableOf::new(async |x| x.atomix.long(&x.path).await)
        .reset(async |long, _| Ok(long.set(7).await?))
        .contents(async |long, _| Ok(long.get().await?))
        .order(async |long, _| {
            burst(&**long, async |long: &DistributedLong, _| {
                Ok(long.increment_and_get().await?.unsigned_abs())
            })
            .await
        });
    rows!(table, |long, x| {
        DistributedLong {
            writes set: long.set(i64::MAX).await?;
            writes get_and_set: long.get_and_set(i64::MIN).await?;
            writes compare_and_set: long.compare_and_set(7, 8).await?;
            writes add_and_get: long.add_and_get(2).await?;
            writes get_and_add: long.get_and_add(2).await?;
            writes increment_and_get: long.increment_and_get().await?;
            writes decrement_and_get: long.decrement_and_get().await?;
            writes get_and_increment: long.get_and_increment().await?;
            writes get_and_decrement: long.get_and_decrement().await?;
            writes fenced: { let guard = x.guard().await?; long.fenced(&guard).set(8).await? };
            calls get: long.get().await?;
            calls with_consistency: long.with_consistency(Consistency::Sequential).get().await?;
            calls watch: long.watch().await?.next().await?;
        }
        ValueWatch {
            calls next: { let mut numbers = long.watch().await?; long.add_and_get(1).await?; numbers.next().await?; numbers.next().await? };
            calls resubscribing: long.watch().await?.resubscribing().next().await?;
            waits next: { let mut numbers = long.watch().await?; numbers.next().await?; numbers.next().await? };
        }
    })
}

pub(super) fn ids() -> Table {
    let table = TableOf::new(async |x| x.atomix.ids(&x.path).await).order(async |ids, _| {
        // Ids promise no order, only that they differ.
        let mut all = burst(&**ids, async |ids: &DistributedIdGenerator, _| Ok(ids.next_id().await?)).await?;
        all.sort_unstable();
        Ok(all)
    });
    rows!(table, |ids, x| {
        DistributedIdGenerator {
            calls next_id: ids.next_id().await?;
        }
    })
}
