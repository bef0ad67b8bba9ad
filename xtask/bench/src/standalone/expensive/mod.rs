//! `cargo xtask bench expensive`: measures how the most expensive requests affect an unrelated client, called
//! the *bystander*.
//!
//! The expensive requests are the ones that the `operations` benchmark lists, sent to resources that are at
//! their limits, and the ones with the largest results.
//!
//! The benchmark fails if an election occurs, or if the bystander loses its lock, its etcd lease or a write.
//! Its writes do become slow, because each one waits behind one request from every other writer.

mod etcd;

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use atomix::queue::TaskOptions;
use atomix::shards::{Departure, Shard};
use atomix::{Atomix, DistributedTaskQueue, QueueSettings, Transaction};
use atomix_cli::cluster::{Cluster, free_addresses};
use futures_util::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use harness::load::{Load, WAIT, Writes};
use harness::task::Result;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::leadership;
use super::table::{Row, print_table};

const LENGTH: Duration = Duration::from_secs(600);
const BYSTANDER: Writes = Writes { writers: 1, keys: 1, bytes: 32..33, pace: Duration::from_millis(10) };
const WANTED_MS: f64 = 100.0;
const SHARDS: u32 = 16_384;
const MEMBERS: u32 = 2;
const TASKS: u32 = 200_000;
const WATCHERS: usize = 10;
const PUTS: u32 = 4_000;

/// Starts the servers, and measures. Returns whether the term has stayed, and the bystander has kept its lock
/// and lost no write.
pub(super) async fn run(cluster: &mut Cluster) -> Result<bool> {
    println!("expensive: three server processes with default timeouts, for {LENGTH:?}");
    let mut gateways = free_addresses(cluster.size())?;
    for (server, gateway) in gateways.iter().enumerate() {
        cluster.start_server_under(server, &["env", &format!("ATOMIX_ETCD_LISTEN={gateway}")])?;
    }
    let gateway = gateways.swap_remove(cluster.leader(WAIT).await?);
    let bystander = Atomix::connect(cluster.addresses()).await?;
    let guard = bystander.lock("/bench/lock").await?.lock().await?;
    let mut load = Load::on(cluster, "/bench/bystander", BYSTANDER);
    let alone = load.measure(Duration::from_secs(1), Duration::from_secs(5)).await?;
    let first = leadership(cluster).await?;

    // These clients have a runtime of their own, so that the bystander does not wait for their code.
    let (servers, (begin, begun)) = (cluster.addresses(), oneshot::channel());
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let lease = etcd::hold_lease(&gateway);
    let gateway = gateway.clone();
    let requests = spawn_blocking(move || runtime()?.block_on(request(&servers, &gateway, begin)));
    _ = begun.await;
    load.figures().await?;
    let rows = tokio::select! {
        rows = requests => rows??,
        Err(lost) = lease => return Err(lost),
    };
    let beside = load.figures().await?;
    load.stop().await;

    let last = leadership(cluster).await?;
    print_table(&rows);
    println!("the bystander alone: {}", alone.latencies());
    println!("beside these requests: {}; a p99 below {WANTED_MS} ms is wanted", beside.latencies());
    println!("term {} before, {} after; {} of its writes failed", first.1, last.1, load.failed());
    println!("loss of its lock: {:?}", guard.loss());
    Ok(first == last && load.failed() == 0 && guard.loss().is_none())
}

/// One sort of request, which a client of its own repeats.
struct Sort<'a> {
    name: &'static str,
    outstanding: usize,
    send: Box<dyn Fn(u32) -> LocalBoxFuture<'a, Result<()>> + 'a>,
    sent: Cell<u32>,
    timed_out: Cell<u32>,
}

impl<'a> Sort<'a> {
    fn new(name: &'static str, outstanding: usize, send: &'a impl AsyncFn(u32) -> Result<()>) -> Self {
        Sort {
            name,
            outstanding,
            send: Box::new(|count| send(count).boxed_local()),
            sent: Cell::new(0),
            timed_out: Cell::new(0),
        }
    }

    /// Ends only with an error.
    async fn repeat(&self) -> Result<Vec<()>> {
        let sender = async || loop {
            let count = self.sent.replace(self.sent.get() + 1);
            match (self.send)(count).await.map_err(|error| format!("{}: {error}", self.name)) {
                // A client that sends more than its share of the time allows may wait too long for its turn.
                Err(error) if error.ends_with("timed out") => self.timed_out.set(self.timed_out.get() + 1),
                done => done?,
            }
        };
        try_join_all((0..self.outstanding).map(|_| sender())).await
    }

    fn row(&self) -> Result<Row> {
        let answered = self.sent.get() - self.timed_out.get() - self.outstanding as u32;
        ensure!(answered > 0, "{}: no request was answered", self.name);
        Ok(vec![
            ("request", self.name.into()),
            ("outstanding", self.outstanding.to_string()),
            ("answered", answered.to_string()),
            ("timed out", self.timed_out.get().to_string()),
        ])
    }
}

/// Returns a queue whose tasks are all due at different times.
async fn large_task_queue(client: &Atomix) -> Result<DistributedTaskQueue<u32>> {
    let tasks = client.task_queue("/tasks", QueueSettings::default()).await?;
    for first in (0..TASKS).step_by(1_000) {
        let delayed = |task: u32| (task, TaskOptions::new().delay(Duration::from_secs(task.into())));
        tasks.submit_all_with((first..first + 1_000).map(delayed)).await?;
    }
    Ok(tasks)
}

/// Builds the states, reports the beginning, and sends requests for the whole time.
async fn request(servers: &[String], gateway: &str, begin: oneshot::Sender<()>) -> Result<Vec<Row>> {
    // These clients share one busy thread, which may stand still for a while.
    let client =
        async || Atomix::builder().session_timeout(WAIT).connect_timeout(WAIT).connect(servers).await;
    let open_shards = async |path| -> Result<_> { Ok(client().await?.shards::<u8>(path, SHARDS).await?) };
    let (owners, inspector) = (open_shards("/shards").await?, open_shards("/shards").await?);
    let (joiner, resizer) = (open_shards("/shards").await?, open_shards("/resized").await?);
    let own = async |shard: Shard| {
        shard.stopping().await;
        Ok(())
    };
    let members = (0..MEMBERS).map(|member| owners.member(&member.to_string(), &0).run(own));

    let tasks = large_task_queue(&client().await?).await?;
    let queue = client().await?.queue::<u32>("/tasks").await?;

    let open_map = async || -> Result<_> { Ok(client().await?.map::<u32, String>("/settings").await?) };
    let (writer, reader) = (open_map().await?, open_map().await?);
    let watchers = (0..WATCHERS).map(async |_| -> Result<()> {
        let map = open_map().await?;
        loop {
            // A watcher that falls behind loses its watch.
            let mut changes = map.watch().await?;
            while changes.next().await.is_ok() {}
        }
    });

    etcd::fill(gateway, "read").await?;

    let inspect = async |_| Ok(inspector.inspect().await.map(drop)?);
    let join = async |count: u32| {
        let leave = sleep(Duration::from_millis(1)).map(|()| Departure::HandOver);
        let idle = async |_: Shard| pending().await;
        Ok(joiner
            .member(&format!("guest-{count}"), &0)
            .stop_timeout(Duration::ZERO)
            .run_until(leave, idle)
            .await?)
    };
    let resize = async |count: u32| Ok(resizer.set_layout(SHARDS - count % 2).await?);
    let counts = async |_| Ok(tasks.counts().await.map(drop)?);
    let contains = async |count| Ok(queue.contains(&(count % TASKS)).await.map(drop)?);
    let transaction = async |_| {
        let txn = Transaction::new();
        (0..PUTS).for_each(|key| _ = writer.within(&txn).put(&key, &"v".repeat(100)));
        Ok(txn.commit().await.map(drop)?)
    };
    let entries = async |_| Ok(reader.entries().await.map(drop)?);
    let range = async |_| etcd::read(gateway, "read").await;
    let delete = async |_| {
        etcd::fill(gateway, "deleted").await?;
        etcd::delete(gateway, "deleted").await
    };
    let sorts = [
        Sort::new("shards: inspect", 1_000, &inspect),
        Sort::new("shards: join and leave", 4, &join),
        Sort::new("shards: set_layout", 64, &resize),
        Sort::new("queue: counts", 1_000, &counts),
        Sort::new("queue: contains", 1_000, &contains),
        Sort::new("watched transaction", 4, &transaction),
        Sort::new("map: all entries", 16, &entries),
        Sort::new("etcd: read a range", 4, &range),
        Sort::new("etcd: fill and delete a range", 1, &delete),
    ];
    _ = begin.send(());
    tokio::select! {
        () = sleep(LENGTH) => {}
        ended = try_join_all(sorts.iter().map(Sort::repeat)) => drop(ended?),
        ended = try_join_all(members) => drop(ended?),
        ended = try_join_all(watchers) => drop(ended?),
    }
    sorts.iter().map(Sort::row).collect()
}
