//! Gives a resource the state that a row needs. All interfaces then use that resource, one after another.

use std::any::Any;
use std::future::pending;
use std::time::Duration;

use atomix::queue::{Attempt, Failure};
use atomix::shards::Shard;
use atomix::{
    Atomix, DistributedMembershipGroup, QueueSettings, Rate, Retention, Start, Transaction, WhenFull,
};
use bytes::Bytes;
use futures_util::future::try_join_all;
use harness::task::Result;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::work::{Operation, PLENTY, READER, Work};

/// The number of items that are written at once.
pub(super) const BATCH: usize = 1_000;
/// The permits that one key of the rate limiter can save up.
pub(super) const BURST: u64 = 1_000_000;

/// The other users of a resource. Dropping the fixture stops them.
#[derive(Default)]
pub(super) struct Fixture {
    held: Vec<Box<dyn Any>>,
    tasks: JoinSet<()>,
}

/// Returns a rate at which a key stays in the limiter for the whole run.
pub(super) fn rate() -> Rate {
    Rate::new(1, Duration::from_secs(60)).with_burst(BURST)
}

impl Fixture {
    pub(super) async fn new(atomix: &Atomix, work: &Work) -> Result<Self> {
        let mut fixture = Fixture::default();
        for keys in work.keys().chunks(BATCH) {
            Box::pin(store(atomix, work, keys)).await?;
        }
        Box::pin(fixture.add_users(atomix, work)).await?;
        Ok(fixture)
    }

    async fn add_users(&mut self, atomix: &Atomix, work: &Work) -> Result<()> {
        let Work { path, value, count, .. } = work;
        match work.operation {
            Operation::ReadLock => {
                let read = async |_| Result::<_>::Ok(atomix.read_write_lock(path).await?.read().await?);
                self.held.push(Box::new(try_join_all((0..*count).map(read)).await?));
            }
            Operation::Semaphore => {
                let semaphore = atomix.semaphore(path, PLENTY).await?;
                self.held.push(Box::new(try_join_all((0..*count).map(|_| semaphore.acquire(1))).await?));
            }
            Operation::Join | Operation::Members => {
                let join = async |_| {
                    // `group` would return the same handle, and thus the same member, each time.
                    let group: DistributedMembershipGroup<String> = atomix.create(path).await?;
                    Result::<_>::Ok((group.join_with(value).await?, group))
                };
                self.held.push(Box::new(try_join_all((0..*count).map(join)).await?));
            }
            Operation::Complete => {
                let worker = atomix.task_queue::<String>(path, QueueSettings::default()).await?.worker();
                let handler = |_: String, _: Attempt| async { Ok::<_, Failure>(()) };
                self.spawn(worker.run_spawned_until(pending::<()>(), handler));
            }
            Operation::AwaitResult => {
                let worker = atomix.task_queue::<String>(path, QueueSettings::default()).await?.worker();
                let handler = |task: String, _: Attempt| async { Ok::<_, Failure>(task) };
                self.spawn(worker.returning::<String>().run_spawned_until(pending::<()>(), handler));
            }
            Operation::BusRequest => {
                let bus = atomix.bus(path).await?;
                bus.open("127.0.0.1:0").await?;
                let mut requests = bus.consumer::<String, usize>("length").await?;
                self.held.push(Box::new(bus));
                self.spawn(async move {
                    while let Ok(request) = requests.next().await {
                        let length = request.message().len();
                        // The caller reports a response that doesn't arrive.
                        let _ = request.reply(&length);
                    }
                });
            }
            Operation::ShardOwner => {
                let shards = atomix.shards::<String>(path, *count as u32).await?;
                let handler = |shard: Shard| async move {
                    shard.stopping().await;
                    Ok(())
                };
                self.spawn(shards.member("owner", value).run_spawned_until(pending(), handler));
                while (shards.inspect().await?.owned as usize) < *count {
                    sleep(Duration::from_millis(10)).await;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Runs a user in the background. If it fails, so do the measured calls that depend on it.
    fn spawn(&mut self, user: impl Future + Send + 'static) {
        self.tasks.spawn(async move { drop(user.await) });
    }
}

/// Stores one item for each of these keys.
async fn store(atomix: &Atomix, work: &Work, keys: &[String]) -> Result<()> {
    use Operation::{Get, List, Put, ReadKeys, Sync, Update, Watch, WriteKeys};

    let Work { path, value, .. } = work;
    match work.operation {
        Put | Get | Update | List | Watch | Sync | WriteKeys | ReadKeys => {
            let (map, transaction) = (atomix.map::<String, String>(path).await?, Transaction::new());
            for key in keys {
                map.within(&transaction).put(key, value);
            }
            transaction.commit().await?;
        }
        Operation::PutBinary => {
            atomix.map::<String, Bytes>(path).await?.set(&work.key, &Bytes::from(value.clone())).await?;
        }
        Operation::MultimapPut | Operation::MultimapGet => {
            let multimap = atomix.multimap::<String, String>(path).await?;
            try_join_all(keys.iter().map(|key| multimap.put(&work.key, key))).await?;
        }
        Operation::SetAdd | Operation::SetContains => {
            let set = atomix.set::<String>(path).await?;
            try_join_all(keys.iter().map(|key| set.add(key))).await?;
        }
        Operation::ValueGet => atomix.value::<String>(path).await?.set(value).await?,
        Operation::RateLimit | Operation::MeteredCall => {
            let limiter = atomix.rate_limiter(path, rate()).await?;
            try_join_all(keys.iter().map(|key| limiter.try_acquire(key, 1))).await?;
        }
        Operation::Append
        | Operation::AppendToFollower
        | Operation::ReadJournal
        | Operation::RewindAndAdvance => {
            let retention = Retention::new(Duration::from_hours(24), 64 << 20, WhenFull::DropOldest);
            let journal = atomix.journal::<String>(path, retention).await?;
            try_join_all(keys.iter().map(|_| journal.append(value))).await?;
            journal.reader(READER, Start::Beginning).await?;
        }
        Operation::Abort => {
            let tasks = atomix.task_queue::<String>(path, QueueSettings::default()).await?;
            tasks.submit_all(keys.iter().map(|_| value)).await?;
        }
        _ => {}
    }
    Ok(())
}
