//! The closed-loop workloads, in which each worker starts its next operation when the previous one finishes.
//! If any operation fails, the whole measurement fails.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::figures::Figures;
use harness::task::Result;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until, timeout};

use crate::measure::text::figure;
use crate::measure::workers::{OPERATION_TIMEOUT, closed_loop, for_each};
use crate::peers::client::Client;
use crate::peers::machine::Usage;

pub(crate) const KEYS: usize = 10_000;
pub(crate) const VALUE_BYTES: usize = 256;
/// In the mixed load, one in this many operations is a write.
const OPERATIONS_PER_WRITE: usize = 10;
const WATCHED: &str = "watched-key-0000000000";
/// Longest wait for dropped clients to close their sessions.
const CLOSING: Duration = Duration::from_secs(5);

/// Returns a key of 20 bytes.
pub(crate) fn key(number: usize) -> String {
    format!("k{number:019}")
}

pub(crate) fn value(bytes: usize) -> Bytes {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
    (0..bytes).map(|_| random.random::<u8>()).collect()
}

pub(crate) async fn read<C: Client>(client: &C, number: usize) -> Result<()> {
    match client.get(&key(number)).await {
        Ok(VALUE_BYTES) => Ok(()),
        Ok(bytes) => Err(format!("{} has {bytes} bytes", key(number)).into()),
        Err(problem) => Err(format!("{}: {problem}", key(number)).into()),
    }
}

/// Connects clients to the addresses in turn.
pub(crate) async fn connect<C: Client>(addresses: &[String], clients: usize) -> Result<Vec<Arc<C>>> {
    let addresses = addresses.to_vec();
    let connect = move |number: usize| {
        let address = addresses[number % addresses.len()].clone();
        async move { C::connect(&address).await.map(Arc::new) }
    };
    for_each(0..clients, 16, connect).await
}

/// Runs a load, and waits until its clients have closed. Otherwise they would disturb the next measurement.
pub(crate) async fn and_close<T>(load: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Handle::current().metrics();
    let before = runtime.num_alive_tasks();
    let measured = load.await;
    let end = Instant::now() + CLOSING;
    while let left @ 1.. = runtime.num_alive_tasks().saturating_sub(before) {
        if Instant::now() > end {
            eprintln!("warning: {left} tasks of dropped clients still run");
            break;
        }
        sleep(Duration::from_millis(5)).await;
    }
    measured
}

/// Inserts keys over eight connections.
pub(crate) async fn fill<C: Client>(
    addresses: &[String],
    keys: Range<usize>,
    bytes: usize,
    outstanding: usize,
) -> Result<()> {
    let clients = connect::<C>(addresses, 8).await?;
    let value = value(bytes);
    let insert = move |number: usize| {
        let client = clients[number % clients.len()].clone();
        let value = value.clone();
        async move { client.insert(&key(number), &value).await }
    };
    for_each(keys, outstanding, insert).await.map(drop)
}

/// Writes until Atomix reuses the files of its log. Before that, it also fills new files with zeros.
pub(crate) async fn age<C: Client>(leader: &str, writes: u64) -> Result<()> {
    let clients = connect::<C>(&[leader.into()], 32).await?;
    let length = Duration::from_secs(1);
    let load = ClosedLoop { workers: 256, warm_up: Duration::ZERO, length, servers: Vec::new() };
    let mut written = 0;
    while written < writes {
        written += load.writes(&clients, KEYS, VALUE_BYTES).await?.figures.count().max(1);
    }
    Ok(())
}

/// Reads the last 1,000 keys of a fill, and 1,000 that are spread over all keys.
pub(crate) async fn verify<C: Client>(address: &str, keys: usize) -> Result<()> {
    let client = Arc::new(C::connect(address).await?);
    let check = move |number: usize| {
        let client = client.clone();
        async move {
            read(&*client, keys.saturating_sub(1 + number)).await?;
            read(&*client, number * keys / 1_000).await
        }
    };
    for_each(0..1_000, 64, check).await.map(drop)
}

pub(crate) struct Measurement {
    pub(crate) figures: Figures,
    /// Cost of one operation.
    pub(crate) cost: Usage,
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Usage { servers_micros, busy_micros, idle_micros, stolen_micros, switches, disk_kib } = self.cost;
        let figures = &self.figures;
        let [rate, p50, p99] =
            [figures.rate(), figures.milliseconds(0.5), figures.milliseconds(0.99)].map(figure);
        let [idle, stolen] = [idle_micros, stolen_micros].map(|micros| self.cost.percent(micros));
        write!(f, "{rate}/s, p50 {p50} ms, p99 {p99} ms, {idle:.0} % idle, {stolen:.0} % stolen; ")?;
        write!(f, "per operation: {busy_micros:.1} µs CPU (servers {servers_micros:.1}), ")?;
        write!(f, "{switches:.2} context switches, {disk_kib:.2} KiB to disk")
    }
}

/// The receivers of one write.
#[derive(Clone, Copy)]
pub(crate) enum Audience {
    /// Watchers of a key, each with its own connection.
    Watchers(usize),
    /// Subscribers of a topic, which share the connections evenly.
    Subscribers { subscribers: usize, connections: usize },
}

/// Workers that each have one operation outstanding.
pub(crate) struct ClosedLoop {
    pub(crate) workers: usize,
    pub(crate) warm_up: Duration,
    pub(crate) length: Duration,
    /// Process ids of the members.
    pub(crate) servers: Vec<u32>,
}

impl ClosedLoop {
    /// Overwrites random keys.
    pub(crate) async fn writes<C: Client>(
        &self,
        clients: &[Arc<C>],
        keys: usize,
        bytes: usize,
    ) -> Result<Measurement> {
        let value = value(bytes);
        let write = move |client: Arc<C>, random: usize| {
            let value = value.clone();
            async move { client.put(&key(random % keys), &value).await }
        };
        self.run(clients, write).await
    }

    /// Overwrites random keys, without getting their previous values.
    pub(crate) async fn sets<C: Client>(&self, clients: &[Arc<C>]) -> Result<Measurement> {
        let value = value(VALUE_BYTES);
        let write = move |client: Arc<C>, random: usize| {
            let value = value.clone();
            async move { client.set(&key(random % KEYS), &value).await }
        };
        self.run(clients, write).await
    }

    /// Compares the values of two random keys, and overwrites both. All writes store the same value, so each
    /// condition must hold.
    pub(crate) async fn transactions<C: Client>(&self, clients: &[Arc<C>]) -> Result<Measurement> {
        let value = value(VALUE_BYTES);
        let other = Bytes::from(vec![0; VALUE_BYTES]);
        if timeout(OPERATION_TIMEOUT, clients[0].put_both_if([&key(0), &key(1)], &other, &value)).await?? {
            return Err("the system does not evaluate the conditions".into());
        }
        let transact = move |client: Arc<C>, random: usize| {
            let value = value.clone();
            let first = random % KEYS;
            // etcd refuses two writes of one key.
            let second = (first + 1 + random / KEYS % (KEYS - 1)) % KEYS;
            async move {
                let is_done = client.put_both_if([&key(first), &key(second)], &value, &value).await?;
                if is_done { Ok(()) } else { Err("a condition does not hold".into()) }
            }
        };
        self.run(clients, transact).await
    }

    /// Reads random keys.
    pub(crate) async fn reads<C: Client>(&self, clients: &[Arc<C>]) -> Result<Measurement> {
        self.run(clients, |client, random| async move { read(&*client, random % KEYS).await }).await
    }

    /// Reads or overwrites random keys. Each operation is a write with a probability of 10%.
    pub(crate) async fn mix<C: Client>(&self, clients: &[Arc<C>]) -> Result<Measurement> {
        let value = value(VALUE_BYTES);
        let read_or_write = move |client: Arc<C>, random: usize| {
            let written = (random / KEYS).is_multiple_of(OPERATIONS_PER_WRITE).then(|| value.clone());
            async move {
                match written {
                    Some(value) => client.put(&key(random % KEYS), &value).await,
                    None => read(&*client, random % KEYS).await,
                }
            }
        };
        self.run(clients, read_or_write).await
    }

    /// Acquires and releases one lock. Each worker has its own session.
    pub(crate) async fn locks<C: Client>(&self, addresses: &[String]) -> Result<Measurement> {
        let clients = connect::<C>(addresses, self.workers).await?;
        self.run(&clients, |client, _| async move { client.cycle_lock().await }).await
    }

    /// Writes one key or publishes one message, and waits until the whole audience has it.
    pub(crate) async fn fan_out<C: Client>(
        &self,
        addresses: &[String],
        audience: Audience,
    ) -> Result<Measurement> {
        let (watchers, connections, is_topic) = match audience {
            Audience::Watchers(watchers) => (watchers, watchers, false),
            Audience::Subscribers { subscribers, connections } => (subscribers, connections, true),
        };
        assert_eq!(self.workers, 1, "events are counted for one write at a time");
        let writer = connect::<C>(addresses, 1).await?;
        let value = value(VALUE_BYTES);
        timeout(OPERATION_TIMEOUT, writer[0].insert(WATCHED, &value)).await??;
        let events = Arc::new(AtomicUsize::new(0));
        let all_seen = Arc::new(Notify::new());
        let clients = connect::<C>(addresses, connections).await?;
        let mut tasks = JoinSet::new();
        for client in clients.iter().cycle().take(watchers) {
            // Without the read, a follower that lags could report the insert as a change.
            timeout(OPERATION_TIMEOUT, client.get(WATCHED)).await??;
            let watch = async {
                if is_topic { client.subscribe(WATCHED).await } else { client.watch(WATCHED).await }
            };
            let mut watch = timeout(OPERATION_TIMEOUT, watch).await??;
            let events = events.clone();
            let all_seen = all_seen.clone();
            tasks.spawn(async move {
                loop {
                    if let Err(problem) = C::changed(&mut watch).await {
                        return problem;
                    }
                    if (events.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(watchers) {
                        all_seen.notify_one();
                    }
                }
            });
        }
        let write = move |writer: Arc<C>, _| {
            let value = value.clone();
            let all_seen = all_seen.clone();
            async move {
                if is_topic {
                    writer.publish(WATCHED, &value).await?
                } else {
                    writer.put(WATCHED, &value).await?
                }
                all_seen.notified().await;
                Ok(())
            }
        };
        tokio::select! {
            measured = self.run(&writer, write) => measured,
            Some(problem) = tasks.join_next() => Err(format!("a watch has ended: {}", problem?).into()),
        }
    }

    /// Repeats an operation, which gets a client and a random number. Counts the operations that end in the
    /// measured time.
    ///
    /// If the number of clients divides the number of workers, each worker keeps its client. Otherwise the
    /// clients take turns.
    pub(super) async fn run<C: Send + Sync + 'static, F: Future<Output = Result<()>> + Send + 'static>(
        &self,
        clients: &[Arc<C>],
        operation: impl Fn(Arc<C>, usize) -> F + Clone + Send + 'static,
    ) -> Result<Measurement> {
        let start = Instant::now() + self.warm_up;
        let end = start + self.length;
        let new_worker = |worker| {
            let clients = clients.to_vec();
            let operation = operation.clone();
            let mut random = Xoshiro256PlusPlus::seed_from_u64(worker as u64);
            move |turn: usize| {
                operation(clients[turn % clients.len()].clone(), random.random::<u64>() as usize)
            }
        };
        let usage_at = async |time: Instant| {
            sleep_until(time.into()).await;
            Usage::now(&self.servers)
        };
        let load = closed_loop(self.workers, start..end, new_worker);
        let (before, after, figures) = tokio::try_join!(biased; usage_at(start), usage_at(end), load)?;
        Ok(Measurement { cost: after.per_operation(before, figures.count() as f64), figures })
    }
}
