//! Generates the most wasteful data for each resource type, meaning the data that uses the most memory
//! relative to its encoded size.

use std::ops::Range;
use std::time::Duration;

use atomix::collections::queue::TaskOptions;
use atomix::resource::idempotency::{Keyable, KeyedRequest};
use atomix::{Atomix, QueueSettings, Transaction};
use futures_util::future::try_join_all;
use harness::task::Result;

const DAY: Duration = Duration::from_secs(86_400);
/// Items of one transaction or batch.
const BATCH: u32 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Data {
    /// Small entries of a map, each with a time to live
    Expiring,
    /// Values that are just too long for the leaves of a map
    Unpacked,
    /// Keys of 3,000 bytes that differ only at their end, each with a time to live
    LongKeys,
    /// Values of 100,000 bytes
    Large,
    /// Numbers in a set
    Set,
    /// Pairs of numbers in a multimap, with a time to live
    Multimap,
    /// Small entries of a map, each written with an idempotency key
    IdempotencyRecords,
    /// Numbers in a queue
    Queue,
    /// Tasks with a key, a group, a delay and headers
    Tasks,
    /// Empty task queues with settings, each of which has had a task
    Queues,
    /// Maps with one entry that has a time to live
    Maps,
    /// Values with a time to live
    Values,
    /// Numbers at long paths without a common prefix
    Paths,
    /// Groups with one dead member
    Groups,
    /// The most shards that a resource can have
    Shards,
}

impl Data {
    /// Adds some data. Each step adds other data.
    pub(super) async fn add(self, atomix: &Atomix, step: u32) -> Result<()> {
        let batch = |items: u32| step * items..(step + 1) * items;
        let path = format!("/{step}");
        match self {
            Data::Expiring => put_all(atomix, batch(BATCH), "", "", Some(DAY)).await?,
            Data::Unpacked => put_all(atomix, batch(100), "", &"x".repeat(1_025), None).await?,
            Data::LongKeys => put_all(atomix, batch(50), &"k".repeat(3_000), "", Some(DAY)).await?,
            Data::Large => put_all(atomix, batch(1), "", &"x".repeat(100_000), None).await?,
            Data::Set => {
                let set = atomix.set::<u32>("/set").await?;
                let txn = Transaction::new();
                batch(BATCH).for_each(|number| _ = set.within(&txn).add(&number));
                txn.commit().await?;
            }
            Data::Multimap => {
                let pairs = atomix.multimap::<u32, u32>("/pairs").await?;
                try_join_all(batch(32).map(|number| pairs.put_for(&number, &0, DAY))).await?;
            }
            Data::IdempotencyRecords => {
                let map = atomix.map::<u32, String>("/map").await?;
                // Without a value, the limit of records would refuse before the quota does.
                let value = "x".repeat(100);
                let keyed = |key: u32| map.keyed(&KeyedRequest::new(&[&key.to_be_bytes()], &[]));
                try_join_all(batch(32).map(|key| keyed(key).put(&key, &value))).await?;
            }
            Data::Queue => {
                let queue = atomix.queue::<u32>("/queue").await?;
                try_join_all(batch(32).map(|number| queue.push(&number))).await?;
            }
            Data::Tasks => {
                let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
                tasks.submit_all_with(batch(BATCH).map(|number| (number, all_options(number)))).await?;
            }
            Data::Queues => {
                let tasks = atomix.task_queue::<u32>(&path, QueueSettings::default().attempts(2)).await?;
                tasks.submit_with(&0, TaskOptions::new().key("k").group("g")).await?;
                tasks.take().await?.done().await?;
            }
            Data::Maps => _ = atomix.map::<u32, u32>(&path).await?.put_for(&0, &0, DAY).await?,
            Data::Values => atomix.value::<u32>(&path).await?.set_for(&0, DAY).await?,
            Data::Paths => {
                let path = format!("/{step}{}/a/b/c/d", "x".repeat(480));
                atomix.long(&path).await?.set(1).await?;
            }
            Data::Groups => _ = atomix.group::<()>(&path).await?.forget_after(DAY).join_as("m", &()).await?,
            Data::Shards => _ = atomix.shards::<()>(&path, 16_384).await?,
        }
        Ok(())
    }
}

async fn put_all(
    atomix: &Atomix,
    numbers: Range<u32>,
    prefix: &str,
    value: &str,
    ttl: Option<Duration>,
) -> Result<()> {
    let map = atomix.map::<String, String>("/map").await?;
    let txn = Transaction::new();
    for key in numbers.map(|number| format!("{prefix}{number:06x}")) {
        match ttl {
            Some(ttl) => _ = map.within(&txn).put_for(&key, value, ttl),
            None => _ = map.within(&txn).put(&key, value),
        }
    }
    txn.commit().await?;
    Ok(())
}

fn all_options(number: u32) -> TaskOptions {
    let name = format!("{number:x}");
    let options = TaskOptions::new().key(&name).group(&name).delay(DAY + Duration::from_secs(number.into()));
    options.header("a", "1").header("b", "2")
}
