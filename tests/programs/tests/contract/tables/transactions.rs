//! Contract rows for transactions, and for using each handle within a transaction.

use atomix::queue::TaskOptions;
use atomix::{
    Delivery, DistributedLong, DistributedMap, DistributedQueue, DistributedTaskQueue, Index, Transaction,
    Version,
};

use crate::contract::frame::{Input, Item, Step, Table, TableOf, burst, user_code};

type Map = DistributedMap<Item, Item>;

/// Commits a transaction with one part.
macro_rules! commit {
    ($handle:expr => $($part:tt)*) => {{
        let txn = Transaction::new();
        let _result = $handle.within(&txn).$($part)*;
        txn.commit().await?
    }};
}

/// Reads in a transaction.
macro_rules! read {
    ($handle:expr => $($part:tt)*) => {
        $handle.within(&Transaction::new()).$($part)*.await?
    };
}

fn of_map() -> TableOf<Map> {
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

pub(super) fn builder() -> Table {
    let table = of_map().order(async |map, _| {
        burst(&**map, async |map: &Map, n| Ok(commit!(map => put(&0.into(), &n.into())).0)).await
    });
    rows!(table, |map, x| {
        Transaction {
            writes commit: {
                let txn = Transaction::new();
                map.within(&txn).put(&1.into(), &x.value());
                map.within(&txn).remove(&0.into());
                txn.commit().await?
            };
            writes require_held: {
                let guard = x.guard().await?;
                let txn = Transaction::new();
                map.within(txn.require_held(&guard)).put(&x.key(), &x.value());
                txn.commit().await?
            };
        }
    })
}

pub(super) fn closure() -> Table {
    let table = of_map().order(async |map, x| {
        // Closures promise no order, only that each commits once.
        let handles = (Map::clone(map), x.atomix.long(&format!("{}-count", x.path)).await?);
        let mut counts = burst(&handles, async |(map, count): &(Map, DistributedLong), n| {
            let count = Transaction::run(async |txn| {
                map.within(&txn).get(&n.into()).await?;
                Ok(count.within(&txn).add(1))
            });
            Ok(count.await?.get()?.unsigned_abs())
        })
        .await?;
        counts.sort_unstable();
        Ok(counts)
    });
    rows!(table, |map, x| {
        Transaction {
            writes run: Transaction::run(async |txn| {
                map.within(&txn).get(&0.into()).await?;
                user_code("a closure");
                map.within(&txn).put(&0.into(), &x.value());
                Ok(())
            }).await?;
            writes try_run: Transaction::try_run(async |txn| {
                map.within(&txn).contains_key(&1.into()).await?;
                map.within(&txn).get(&0.into()).await?;
                user_code("a closure");
                map.within(&txn).put(&0.into(), &x.value());
                Step::Ok(())
            }).await?;
        }
    })
}

pub(super) fn map() -> Table {
    rows!(of_map(), |map, x| {
        MapWithin {
            writes put: commit!(map => put(&x.key(), &x.value()));
            writes put_for: commit!(map => put_for(&x.key(), &x.value(), x.time()));
            writes update: {
                let change = |_| Some(x.value());
                Transaction::run(async |txn| map.within(&txn).update(&x.key(), change).await).await?
            };
            writes remove: commit!(map => remove(&x.key()));
            writes clear: commit!(map => clear());
            calls require_absent: commit!(map => require_absent(&x.new_key()));
            calls require_present: commit!(map => require_present(&x.key()));
            calls require_value: commit!(map => require_value(&x.key(), &x.old()));
            calls require_version: {
                let version = map.get_versioned(&x.key()).await?.map_or(none(), |entry| entry.version);
                commit!(map => require_version(&x.key(), version))
            };
            calls get: assert!(read!(map => get(&x.key())).is_some());
            calls get_versioned: read!(map => get_versioned(&x.key()));
            calls contains_key: read!(map => contains_key(&x.key()));
            calls len: read!(map => len());
            calls is_empty: read!(map => is_empty());
            calls entries: read!(map => entries());
            calls range: read!(map => range(x.key()..));
        }
    })
}

/// Returns a version that no entry has.
fn none() -> Version {
    Index(0).into()
}

pub(super) fn set() -> Table {
    let table = TableOf::new(async |x| x.atomix.set::<Item>(&x.path).await)
        .reset(async |set, x| Ok(tokio::try_join!(set.clear(), set.add(&x.key()))?))
        .contents(async |set, _| Ok(set.range(..).all().await?));
    rows!(table, |set, x| {
        SetWithin {
            writes add: commit!(set => add(&x.new_key()));
            writes add_for: commit!(set => add_for(&x.new_key(), x.time()));
            writes remove: commit!(set => remove(&x.key()));
            writes clear: commit!(set => clear());
            calls require_absent: commit!(set => require_absent(&x.new_key()));
            calls require_present: commit!(set => require_present(&x.key()));
            calls contains: read!(set => contains(&x.key()));
            calls len: read!(set => len());
            calls is_empty: read!(set => is_empty());
            calls values: read!(set => values());
        }
    })
}

pub(super) fn multimap() -> Table {
    let table = TableOf::new(async |x| x.atomix.multimap::<Item, Item>(&x.path).await)
        .value_limit(256 << 10)
        .reset(async |map, x| Ok(tokio::try_join!(map.clear(), map.put(&x.key(), &x.old()))?))
        .contents(async |map, _| Ok(map.pairs().all().await?));
    rows!(table, |map, x| {
        MultiMapWithin {
            writes put: commit!(map => put(&x.key(), &x.value()));
            writes put_for: commit!(map => put_for(&x.key(), &x.value(), x.time()));
            writes remove: commit!(map => remove(&x.key(), &x.old()));
            writes clear: commit!(map => clear());
            calls require_absent: commit!(map => require_absent(&x.new_key(), &x.old()));
            calls require_present: commit!(map => require_present(&x.key(), &x.old()));
            calls get: read!(map => get(&x.key()));
            calls contains: read!(map => contains(&x.key(), &x.old()));
        }
    })
}

/// Both handles of one queue.
struct Queues {
    items: DistributedQueue<Item>,
    tasks: DistributedTaskQueue<Item>,
}

/// Key of the task that each row begins with.
const KEY: &str = "old";

pub(super) fn queue() -> Table {
    let open = async |x: &Input| {
        Ok(Queues { items: x.atomix.queue(&x.path).await?, tasks: x.atomix.get(&x.path).await? })
    };
    let table = TableOf::new(open)
        .reset(async |queue, x| {
            queue.items.clear().await?;
            Ok(queue.tasks.submit_with(&x.old(), TaskOptions::new().key(KEY)).await?)
        })
        .contents(async |queue, _| Ok(queue.items.len().await?))
        .claims(async |queue, _| Ok(queue.tasks.inspect().await?.in_hand));
    rows!(table, |queue, x| {
        QueueWithin {
            writes push: commit!(queue.items => push(&x.value()));
            writes pop: commit!(queue.items => pop());
            calls peek: read!(queue.items => peek());
            calls len: read!(queue.items => len());
            calls is_empty: read!(queue.items => is_empty());
        }
        TaskQueueWithin {
            writes submit: commit!(queue.tasks => submit(&x.value()));
            writes submit_with: commit!(queue.tasks => submit_with(&x.value(), TaskOptions::new().delay(x.time())));
            writes cancel: {
                let id = queue.tasks.get_by_key(KEY).await?.map_or(Index(0), |task| task.id);
                commit!(queue.tasks => cancel(id))
            };
            writes cancel_by_key: commit!(queue.tasks => cancel_by_key(KEY));
            writes abort: {
                let id = queue.tasks.get_by_key(KEY).await?.map_or(Index(0), |task| task.id);
                commit!(queue.tasks => abort(id))
            };
            writes abort_by_key: commit!(queue.tasks => abort_by_key(KEY));
            calls discard: commit!(queue.tasks => discard(Index(0)));
        }
        TakenWithin {
            calls done: {
                queue.items.push(&x.value()).await?;
                let item = queue.items.take().await?;
                commit!(item => done());
                assert!(item.done().await?, "the item does not know that it is done");
            };
            calls done: {
                queue.tasks.submit(&Item::default()).await?;
                let task = queue.tasks.take().await?;
                commit!(task => done())
            };
        }
        Deferred {
            calls get: {
                let txn = Transaction::new();
                let item = queue.items.within(&txn).pop();
                txn.commit().await?;
                item.get()?
            };
        }
    })
}

pub(super) fn value() -> Table {
    let table = TableOf::new(async |x| x.atomix.value::<Item>(&x.path).await)
        .reset(async |value, x| Ok(value.set(&x.old()).await?))
        .contents(async |value, _| Ok(value.get().await?))
        .reader(async |value, _| {
            let mut values = value.watch().await?;
            loop {
                values.next().await?;
            }
        });
    rows!(table, |value, x| {
        ValueWithin {
            writes set: commit!(value => set(&x.value()));
            writes set_for: commit!(value => set_for(&x.value(), x.time()));
            writes update: {
                Transaction::run(async |txn| value.within(&txn).update(|_| Some(x.value())).await).await?
            };
            writes clear: commit!(value => clear());
            calls require_absent: { value.clear().await?; commit!(value => require_absent()) };
            calls require_value: commit!(value => require_value(&x.old()));
            calls require_version: {
                let version = value.get_versioned().await?.map_or(none(), |stored| stored.version);
                commit!(value => require_version(version))
            };
            calls get: read!(value => get());
            calls get_versioned: read!(value => get_versioned());
        }
    })
}

pub(super) fn long() -> Table {
    let table = TableOf::new(async |x| x.atomix.long(&x.path).await)
        .reset(async |long, _| Ok(long.set(7).await?))
        .contents(async |long, _| Ok(long.get().await?));
    rows!(table, |long, x| {
        LongWithin {
            writes set: commit!(long => set(i64::MAX));
            writes add: commit!(long => add(2));
            calls require_value: commit!(long => require_value(7));
            calls get: read!(long => get());
        }
    })
}

pub(super) fn topic() -> Table {
    let table = TableOf::new(async |x| x.atomix.topic::<Item>(&x.path).await).reader(async |topic, _| {
        let mut messages = topic.on_message().await?;
        loop {
            messages.next().await?;
        }
    });
    rows!(table, |topic, x| {
        TopicWithin {
            calls publish: commit!(topic.with(Delivery::Atomic) => publish(&x.value()));
        }
    })
}
