//! The closed loop, and the loads that run in it. One failed operation fails its whole measurement.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until, timeout};

use crate::client::Client;
use crate::machine::Usage;
use crate::problem::Result;
use crate::text::figure;

pub(crate) const KEYS: usize = 10_000;
pub(crate) const VALUE_BYTES: usize = 256;
const WATCHED: &str = "watched-key-0000000000";
/// Time after which an operation counts as failed.
const PATIENCE: Duration = Duration::from_secs(60);
/// Longest wait for dropped clients to close their sessions.
const CLOSING: Duration = Duration::from_secs(5);

/// Returns a key of 20 bytes.
fn key(number: usize) -> String {
    format!("k{number:019}")
}

fn value(bytes: usize) -> Bytes {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
    (0..bytes).map(|_| random.random::<u8>()).collect()
}

async fn read<C: Client>(client: &C, number: usize) -> Result<()> {
    match client.get(&key(number)).await {
        Ok(VALUE_BYTES) => Ok(()),
        Ok(bytes) => Err(format!("{} has {bytes} bytes", key(number)).into()),
        Err(problem) => Err(format!("{}: {problem}", key(number)).into()),
    }
}

/// Runs an operation once for each number. Returns the results in any order.
async fn for_each<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
    numbers: Range<usize>,
    outstanding: usize,
    operation: impl Fn(usize) -> F + Send + Sync + 'static,
) -> Result<Vec<T>> {
    let (shared, mut workers) = (Arc::new((Mutex::new(numbers), operation)), JoinSet::<Result<_>>::new());
    for shared in std::iter::repeat_n(shared, outstanding) {
        workers.spawn(async move {
            let ((numbers, operation), mut results) = (&*shared, Vec::new());
            loop {
                let Some(number) = numbers.lock().next() else { return Ok(results) };
                results.push(timeout(PATIENCE, operation(number)).await??);
            }
        });
    }
    let mut results = Vec::new();
    while let Some(worker) = workers.join_next().await {
        results.extend(worker??);
    }
    Ok(results)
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
pub(crate) async fn and_close(load: impl Future<Output = Result<Measured>>) -> Result<Measured> {
    let runtime = tokio::runtime::Handle::current().metrics();
    let before = runtime.num_alive_tasks();
    let (measured, end) = (load.await, Instant::now() + CLOSING);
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
    let (clients, value) = (connect::<C>(addresses, 8).await?, value(bytes));
    let insert = move |number: usize| {
        let (client, value) = (clients[number % clients.len()].clone(), value.clone());
        async move { client.insert(&key(number), &value).await }
    };
    for_each(keys, outstanding, insert).await.map(drop)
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

pub(crate) struct Measured {
    /// Latencies in microseconds.
    latencies: Histogram<u64>,
    pub(crate) per_second: f64,
    /// Cost of one operation.
    pub(crate) cost: Usage,
}

impl Measured {
    pub(crate) fn milliseconds(&self, quantile: f64) -> f64 {
        self.latencies.value_at_quantile(quantile) as f64 / 1e3
    }
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Usage { servers_micros, busy_micros, idle_micros, stolen_micros, switches, disk_kib } = self.cost;
        let [rate, p50, p99] = [self.per_second, self.milliseconds(0.5), self.milliseconds(0.99)].map(figure);
        let [idle, stolen] = [idle_micros, stolen_micros].map(|micros| self.cost.percent(micros));
        write!(
            f,
            "{rate}/s, p50 {p50} ms, p99 {p99} ms, {idle:.0} % idle, {stolen:.0} % stolen; per operation: "
        )?;
        write!(f, "{busy_micros:.1} µs CPU (servers {servers_micros:.1}), ")?;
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
    ) -> Result<Measured> {
        let value = value(bytes);
        let write = move |client: Arc<C>, random: usize| {
            let value = value.clone();
            async move { client.put(&key(random % keys), &value).await }
        };
        self.run(clients, write).await
    }

    /// Reads random keys.
    pub(crate) async fn reads<C: Client>(&self, clients: &[Arc<C>]) -> Result<Measured> {
        self.run(clients, |client, random| async move { read(&*client, random % KEYS).await }).await
    }

    /// Acquires and releases one lock. Each worker has its own session.
    pub(crate) async fn locks<C: Client>(&self, addresses: &[String]) -> Result<Measured> {
        let clients = connect::<C>(addresses, self.workers).await?;
        self.run(&clients, |client, _| async move { client.cycle_lock().await }).await
    }

    /// Writes one key or publishes one message, and waits until the whole audience has it.
    pub(crate) async fn fan_out<C: Client>(
        &self,
        addresses: &[String],
        audience: Audience,
    ) -> Result<Measured> {
        let (watchers, connections, is_topic) = match audience {
            Audience::Watchers(watchers) => (watchers, watchers, false),
            Audience::Subscribers { subscribers, connections } => (subscribers, connections, true),
        };
        assert_eq!(self.workers, 1, "events are counted for one write at a time");
        let (writer, value) = (connect::<C>(addresses, 1).await?, value(VALUE_BYTES));
        timeout(PATIENCE, writer[0].insert(WATCHED, &value)).await??;
        let (events, all_seen) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
        let (clients, mut tasks) = (connect::<C>(addresses, connections).await?, JoinSet::new());
        for client in clients.iter().cycle().take(watchers) {
            // Without the read, a follower that lags could report the insert as a change.
            timeout(PATIENCE, client.get(WATCHED)).await??;
            let watch = async {
                if is_topic { client.subscribe(WATCHED).await } else { client.watch(WATCHED).await }
            };
            let mut watch = timeout(PATIENCE, watch).await??;
            let (events, all_seen) = (events.clone(), all_seen.clone());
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
            let (value, all_seen) = (value.clone(), all_seen.clone());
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

    /// Repeats an operation, which gets a client and a random number. Counts the operations that end in the measured time.
    ///
    /// If the number of clients divides the number of workers, each worker keeps its client. Otherwise the clients take turns.
    async fn run<C: Client, F: Future<Output = Result<()>> + Send + 'static>(
        &self,
        clients: &[Arc<C>],
        operation: impl Fn(Arc<C>, usize) -> F + Clone + Send + 'static,
    ) -> Result<Measured> {
        let (start, mut workers) = (Instant::now() + self.warm_up, JoinSet::<Result<_>>::new());
        let (end, step, mut latencies) = (start + self.length, self.workers, Histogram::<u64>::new(3)?);
        for worker in 0..self.workers {
            let (clients, operation, mut latencies) =
                (clients.to_vec(), operation.clone(), latencies.clone());
            workers.spawn(async move {
                let mut random = Xoshiro256PlusPlus::seed_from_u64(worker as u64);
                for turn in (worker..).step_by(step) {
                    let begun = Instant::now();
                    operation(clients[turn % clients.len()].clone(), random.random::<u64>() as usize).await?;
                    match Instant::now() {
                        done if done > end => break,
                        done if done >= start => latencies.record((done - begun).as_micros() as u64)?,
                        _ => {}
                    }
                }
                Ok(latencies)
            });
        }
        sleep_until(start.into()).await;
        let before = Usage::now(&self.servers)?;
        sleep_until(end.into()).await;
        let after = Usage::now(&self.servers)?;
        while let Some(worker) =
            timeout(PATIENCE, workers.join_next()).await.map_err(|_| "an operation hangs")?
        {
            latencies.add(worker??)?;
        }
        if latencies.is_empty() {
            return Err("no operation ended in the measured time".into());
        }
        let operations = latencies.len() as f64;
        let per_second = operations / self.length.as_secs_f64();
        Ok(Measured { latencies, per_second, cost: after.per_operation(before, operations) })
    }
}
