//! The operations through the Rust client.

use std::time::Duration;

use atomix::queue::{Outcome, TaskOptions};
use atomix::{Atomix, DistributedJournal, MapChange, QueueSettings, Start, SyncItem, Transaction};
use bytes::Bytes;
use futures_util::future::try_join_all;
use harness::task::Result;

use super::fixture::rate;
use super::work::Operation::*;
use super::work::{Latency, PLENTY, READER, Work};

pub(super) async fn measure(atomix: &Atomix, work: &Work) -> Result<Latency> {
    match work.operation {
        Put | Get | Update | List | Watch | Sync | WriteKeys | ReadKeys => Box::pin(map(atomix, work)).await,
        PutBinary | MultimapPut | MultimapGet | SetAdd | SetContains | ValueSet | ValueGet | CounterAdd
        | NextId | AddToCounters => Box::pin(data(atomix, work)).await,
        Lock | ReadLock | Semaphore | Election | Latch | Barrier | RateLimit | MeteredCall | ShardOwner => {
            Box::pin(coordination(atomix, work)).await
        }
        Publish | BusRequest | Join | Members | PushAndPop => Box::pin(messaging(atomix, work)).await,
        Append | AppendToFollower | ReadJournal | RewindAndAdvance => Box::pin(journal(atomix, work)).await,
        Submit | Abort | Take | Complete | AwaitResult => Box::pin(tasks(atomix, work)).await,
        RunStep | Progress => Box::pin(in_attempt(atomix, work)).await,
    }
}

async fn map(atomix: &Atomix, work: &Work) -> Result<Latency> {
    let Work { path, key, value, count, .. } = work;
    let (map, keys) = (atomix.map::<String, String>(path).await?, work.keys());
    match work.operation {
        // Like the other interfaces' writes, `set` doesn't return the previous value.
        Put => work.time(async || Ok(map.set(key, value).await.map(|()| true)?)).await,
        Get => work.time(async || Ok(map.get(key).await?.as_ref() == Some(value))).await,
        Update => {
            let values = [value.clone(), value.to_uppercase()];
            let other = |old: Option<String>| Some(values[usize::from(old.as_ref() == Some(value))].clone());
            work.time(async || Ok(map.update(key, other).await?.is_some_and(|new| values.contains(&new))))
                .await
        }
        List => work.time(async || Ok(map.entries().await?.len() == *count)).await,
        Watch => {
            let mut changes = map.watch().await?;
            work.time(async || {
                map.set(key, value).await?;
                Ok(matches!(changes.next().await?, MapChange::Updated { new, .. } if new.value == *value))
            })
            .await
        }
        Sync => {
            work.time(async || {
                let (mut items, mut entries) = (map.watch().await?.syncing(), 0);
                loop {
                    match items.next().await? {
                        SyncItem::Change(_) => entries += 1,
                        SyncItem::Restart => entries = 0,
                        SyncItem::Synced => return Ok(entries == *count),
                    }
                }
            })
            .await
        }
        WriteKeys => {
            work.time(async || {
                let transaction = Transaction::new();
                for key in &keys {
                    map.within(&transaction).put(key, value);
                }
                Ok(transaction.commit().await.map(|_| true)?)
            })
            .await
        }
        _ => {
            work.time(async || {
                let read = Transaction::run(async |transaction| {
                    let map = map.within(&transaction);
                    try_join_all(keys.iter().map(|key| map.get(key))).await
                });
                Ok(read.await?.iter().all(|read| read.as_ref() == Some(value)))
            })
            .await
        }
    }
}

async fn data(atomix: &Atomix, work: &Work) -> Result<Latency> {
    let Work { path, key, value, count, .. } = work;
    match work.operation {
        PutBinary => {
            let (map, value) = (atomix.map::<String, Bytes>(path).await?, Bytes::from(value.clone()));
            work.time(async || Ok(map.set(key, &value).await.map(|()| true)?)).await
        }
        MultimapPut => {
            let map = atomix.multimap::<String, String>(path).await?;
            work.time(async || Ok(map.put(key, "new").await? && map.remove(key, "new").await?)).await
        }
        MultimapGet => {
            let map = atomix.multimap::<String, String>(path).await?;
            work.time(async || Ok(map.get(key).await?.len() == *count)).await
        }
        SetAdd => {
            let set = atomix.set::<String>(path).await?;
            work.time(async || Ok(set.add("new").await? && set.remove("new").await?)).await
        }
        SetContains => {
            let set = atomix.set::<String>(path).await?;
            work.time(async || Ok(set.contains(key).await?)).await
        }
        ValueSet => {
            let cell = atomix.value::<String>(path).await?;
            work.time(async || Ok(cell.set(value).await.map(|()| true)?)).await
        }
        ValueGet => {
            let cell = atomix.value::<String>(path).await?;
            work.time(async || Ok(cell.get().await?.as_ref() == Some(value))).await
        }
        CounterAdd => {
            let (counter, mut last) = (atomix.long(path).await?, 0);
            work.time(async || Ok(rises(&mut last, counter.add_and_get(1).await?))).await
        }
        NextId => {
            let (ids, mut last) = (atomix.ids(path).await?, 0);
            work.time(async || Ok(rises(&mut last, ids.next_id().await?))).await
        }
        _ => {
            let counters = try_join_all(work.paths().iter().map(|path| atomix.long(path))).await?;
            work.time(async || {
                let transaction = Transaction::new();
                let sums = Vec::from_iter(counters.iter().map(|it| it.within(&transaction).add(1)));
                transaction.commit().await?;
                Ok(sums.into_iter().all(|sum| sum.get().is_ok_and(|sum| sum > 0)))
            })
            .await
        }
    }
}

/// Remembers a number, and returns whether it is above the previous one.
fn rises<T: Ord + Copy>(last: &mut T, next: T) -> bool {
    std::mem::replace(last, next) < next
}

async fn coordination(atomix: &Atomix, work: &Work) -> Result<Latency> {
    let Work { path, key, count, .. } = work;
    match work.operation {
        Lock => {
            let lock = atomix.lock(path).await?;
            work.time(async || Ok(lock.lock().await?.unlock().await.map(|()| true)?)).await
        }
        ReadLock => {
            let lock = atomix.read_write_lock(path).await?;
            work.time(async || Ok(lock.read().await?.unlock().await.map(|()| true)?)).await
        }
        Semaphore => {
            let semaphore = atomix.semaphore(path, PLENTY).await?;
            work.time(async || Ok(semaphore.acquire(1).await?.release().await.map(|()| true)?)).await
        }
        Election => {
            let election = atomix.election(path).await?;
            work.time(async || {
                let leadership = election.on_election().await?.next().await?;
                Ok(leadership.resign().await.map(|()| true)?)
            })
            .await
        }
        Latch => {
            let latch = atomix.latch(path, PLENTY.into()).await?;
            work.time(async || Ok(latch.count_down(1).await? < PLENTY.into())).await
        }
        Barrier => {
            let barrier = atomix.barrier(path, 1).await?;
            work.time(async || Ok(barrier.wait().await?.is_last)).await
        }
        RateLimit => {
            let limiter = atomix.rate_limiter(path, rate()).await?;
            work.time(async || Ok(limiter.try_acquire(key, 1).await?.is_permitted())).await
        }
        MeteredCall => {
            let tokens = atomix.rate_limiter(path, rate()).await?;
            let requests = atomix.rate_limiter(&format!("{path}/requests"), rate()).await?;
            work.time(async || {
                let limits = [(&requests, &**key, 1), (&tokens, &**key, 2)];
                let decision = atomix::DistributedRateLimiter::try_acquire_all(&limits).await?;
                tokens.settle(key, 2, 1).await?;
                Ok(decision.is_permitted())
            })
            .await
        }
        _ => {
            let shards = atomix.shards::<String>(path, *count as u32).await?;
            work.time(async || Ok(shards.owner_of(key).await?.is_some())).await
        }
    }
}

async fn messaging(atomix: &Atomix, work: &Work) -> Result<Latency> {
    let Work { path, value, count, .. } = work;
    match work.operation {
        Publish => {
            let topic = atomix.topic::<String>(path).await?;
            let mut messages = topic.on_message().await?;
            work.time(async || Ok(topic.publish(value).await? == 1 && messages.next().await? == *value)).await
        }
        BusRequest => {
            let bus = atomix.bus(path).await?;
            bus.open("127.0.0.1:0").await?;
            let producer = bus.producer("length");
            work.time(async || {
                let length: usize = producer.send(value).await?;
                Ok(length == value.len())
            })
            .await
        }
        Join => {
            let group = atomix.group::<String>(path).await?;
            work.time(async || {
                let _member = group.join_with(value).await?;
                Ok(group.leave().await?)
            })
            .await
        }
        Members => {
            let group = atomix.group::<String>(path).await?;
            work.time(async || Ok(group.members().await?.len() == *count)).await
        }
        _ => {
            let queue = atomix.queue::<String>(path).await?;
            work.time(async || {
                queue.push(value).await?;
                Ok(queue.pop().await?.as_ref() == Some(value))
            })
            .await
        }
    }
}

async fn journal(atomix: &Atomix, work: &Work) -> Result<Latency> {
    let Work { path, value, count, .. } = work;
    let journal: DistributedJournal<String> = atomix.get(path).await?;
    let (reader, mut follower) =
        (journal.existing_reader(READER).with_limit(1), journal.follow(Start::Now).await?);
    let mut last = follower.position();
    work.time(async || match work.operation {
        Append => Ok(rises(&mut last, journal.append(value).await?)),
        AppendToFollower => Ok(journal.append(value).await? == follower.next().await?.position),
        ReadJournal => {
            let (mut start, mut items) = (Start::Beginning, 0);
            loop {
                let page = journal.read(start, usize::MAX).await?;
                (start, items) = (page.end().into(), items + page.items.len());
                if page.remaining == 0 {
                    return Ok(items == *count);
                }
            }
        }
        _ => {
            reader.rewind(Start::Beginning).await?;
            let page = reader.read().await?;
            Ok(reader.advance(page.after, page.end()).await.map(|()| page.items.len() == 1)?)
        }
    })
    .await
}

async fn tasks(atomix: &Atomix, work: &Work) -> Result<Latency> {
    let Work { path, key, value, .. } = work;
    let tasks = atomix.task_queue::<String>(path, QueueSettings::default()).await?;
    work.time(async || match work.operation {
        Submit => Ok(tasks.submit_with(value, TaskOptions::new()).await?.is_new),
        Abort => {
            let submitted = tasks.submit_with(value, TaskOptions::new().key(key)).await?;
            Ok(submitted.is_new && tasks.abort_by_key(key).await?)
        }
        Take => {
            tasks.submit(value).await?;
            let task = tasks.take().await?;
            Ok(*task == *value && task.done().await?)
        }
        AwaitResult => {
            let submitted = tasks.submit_with(value, TaskOptions::new().keep_result(Duration::from_secs(60)));
            Ok(tasks.result::<String>(submitted.await?.id).await? == *value)
        }
        _ => Ok(tasks.submit_and_wait(value).await? == Outcome::Done),
    })
    .await
}

/// Measures an operation of a task's handler.
async fn in_attempt(atomix: &Atomix, work: &Work) -> Result<Latency> {
    let Work { path, value, .. } = work;
    let tasks = atomix.task_queue::<String>(path, QueueSettings::default()).await?;
    tasks.submit("").await?;
    let (mut task, mut calls) = (tasks.take().await?, 0);
    let call = async || {
        calls += 1;
        if calls % work.calls_per_attempt() == 0 {
            tasks.submit("").await?;
            std::mem::replace(&mut task, tasks.take().await?).done().await?;
        }
        if work.operation == Progress {
            return Ok(task.attempt().progress(value).await?);
        }
        let output = task.attempt().step(&calls.to_string(), async |_| Ok(value.clone())).await;
        Ok(output.is_ok_and(|output| output == *value))
    };
    let latency = work.time(call).await?;
    task.done().await?;
    Ok(latency)
}
