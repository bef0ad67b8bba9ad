//! Compares a journal with `put`, with JetStream and with Redis Streams, all of which sync every write.
//!
//! The systems take turns in each round. Each gets a new stream, appends to it for a fixed time, and then has
//! one reader catch up with all of its items.

mod streams;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use atomix::{Atomix, DistributedJournal, DistributedMap, Retention, Start, Transaction, WhenFull};
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use harness::task::{Context as _, Result};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use self::streams::{JetStream, NAME, Stream};
use crate::measure::machine::resident_mib;
use crate::measure::rounds::ratios;
use crate::measure::text::{self, cell, integer};
use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::client;
use crate::peers::cluster::Cluster;
use crate::peers::load::{ClosedLoop, KEYS, VALUE_BYTES, age, and_close, key};
use crate::peers::machine;
use crate::peers::nats::Nats;
use crate::peers::outage::ready;
use crate::peers::redis::Redis;
use crate::peers::system::System;
use crate::peers::tasks::output;

const JOURNAL: &str = "/bench-journal";
/// Time of each load that does not count.
const WARM_UP: Duration = Duration::from_millis(500);
/// The number of connections to Atomix or NATS, which share the requests in flight.
const CLIENTS: usize = 4;
/// The number of readers that wait for one item and then stop reading, each with its own session.
const STALLED_READERS: usize = 100;
/// The number of items that one transaction appends when memory is measured.
const BATCH: usize = 1_000;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Length of each load
    #[arg(long, default_value = "2", value_parser = text::seconds)]
    seconds: Duration,
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Appends in flight
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..))]
    in_flight: u16,
    /// Thousands of small items with which to measure memory
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u16).range(1..))]
    thousands: u16,
    /// Writes with which Atomix warms up its log
    #[arg(long, default_value_t = 700_000, value_name = "WRITES")]
    warm_writes: u64,
    /// Server binary [default: beside this program]
    #[arg(long, value_name = "PATH")]
    atomix: Option<PathBuf>,
    /// Binary of NATS, 2.10 or later
    #[arg(long, value_name = "PATH", default_value = "nats-server")]
    nats: PathBuf,
    /// Binary of Redis
    #[arg(long, value_name = "PATH", default_value = "redis-server")]
    redis: PathBuf,
    /// Folder on a disk for the servers' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

/// One system's figures, with an element for each round.
#[derive(Default)]
struct Rounds {
    appends: Vec<f64>,
    p99_millis: Vec<f64>,
    servers_micros: Vec<f64>,
    reads: Vec<f64>,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let system = System::atomix(options.atomix.as_ref())?;
    let mut versions = vec![machine::describe()?, system.installed_version()?];
    for (program, flag) in [(&options.nats, "--nats"), (&options.redis, "--redis")] {
        let version = output(Command::new(program).arg("--version")).await;
        versions.push(version.context(format!("install it, or pass {flag}"))?);
    }
    let item_bytes = Box::pin(memory_per_item(&system, options)).await?;

    let mut cluster = Cluster::start(&system, 3, &options.data)?;
    let leader = ready::<client::atomix::Atomix>(&mut cluster).await?;
    // Otherwise, the first load would pay for creating the log's files.
    and_close(age::<client::atomix::Atomix>(&cluster.addresses()[leader], options.warm_writes)).await?;
    let nats = Nats::start(&options.nats, &options.data).await?;
    let redis = Redis::start(&options.redis, &options.data).await?;
    let [mut journal, mut stalled, mut jetstream, mut redis_stream] = <[Rounds; 4]>::default();
    let mut puts = Vec::new();
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        let load = options.load(cluster.pids());
        puts.push(Box::pin(measure_puts(&cluster, &load)).await?);
        Box::pin(measure_journal(&cluster, &load, 0, &mut journal)).await?;
        Box::pin(measure_journal(&cluster, &load, STALLED_READERS, &mut stalled)).await?;
        cluster.check()?;

        let clients = JetStream::create(&nats).await?;
        jetstream.add(&options.load(nats.processes.iter().filter_map(Child::id).collect()), &clients).await?;
        clients[0].delete().await?;

        let connect = async |_| redis.connect().await.map(Mutex::new).map(Arc::new);
        let clients = try_join_all((0..options.in_flight).map(connect)).await?;
        redis_stream.add(&options.load(Vec::from_iter(redis.process.id())), &clients).await?;
        clients[0].lock().await.call(&["DEL", NAME]).await.map(drop)?;
    }

    print_tables([&journal, &jetstream, &redis_stream], &stalled, &puts, &item_bytes);
    println!("- {}", versions.join("\n- "));
    println!(
        "- {} in flight, items of {VALUE_BYTES} bytes, and loads of {:?}",
        options.in_flight, options.seconds
    );
    println!(
        "- Atomix and JetStream sync three copies, and the time of all servers counts. Redis syncs one copy"
    );
    println!(
        "- Memory is each server's growth for {} items",
        integer(usize::from(options.thousands) * BATCH)
    );
    Ok(())
}

fn print_tables(systems: [&Rounds; 3], stalled: &Rounds, puts: &[f64], item_bytes: &[f64]) {
    let row = |name: &str, pick: fn(&Rounds) -> &[f64]| {
        Vec::from_iter([name.into()].into_iter().chain(systems.map(|rounds| cell(pick(rounds)))))
    };
    let rows = [
        row("Appends per second", |it| &it.appends),
        row("p99 append latency (ms)", |it| &it.p99_millis),
        row("Servers' µs per append", |it| &it.servers_micros),
        row("Items per second that one reader catches up", |it| &it.reads),
    ];
    println!("\n{}", text::table(&["Measurement", "Atomix", "JetStream", "Redis"].map(String::from), &rows));
    let [journal, jetstream, _] = systems;
    let rows = [
        ("Puts per second", puts, ""),
        ("Appends ÷ puts", &ratios(&journal.appends, puts), "at least 0.9"),
        ("Appends ÷ JetStream's appends", &ratios(&journal.appends, &jetstream.appends), "at least 2"),
        ("Catching up ÷ appends", &ratios(&journal.reads, &journal.appends), "at least 5"),
        ("Appends with stalled readers ÷ without", &ratios(&stalled.appends, &journal.appends), "about 1"),
        ("Bytes of memory per item, beyond its data", item_bytes, "at most 32"),
    ];
    let rows = rows.map(|(name, figures, target)| vec![name.into(), cell(figures), target.into()]);
    println!("{}", text::table(&["Atomix", "Measured", "Target"].map(String::from), &rows));
}

impl Options {
    fn load(&self, servers: Vec<u32>) -> ClosedLoop {
        ClosedLoop { workers: self.in_flight.into(), warm_up: WARM_UP, length: self.seconds, servers }
    }
}

fn value() -> Arc<str> {
    "x".repeat(VALUE_BYTES).into()
}

fn retention(max_bytes: u64) -> Retention {
    Retention::new(Duration::from_hours(24), max_bytes, WhenFull::DropOldest)
}

impl Rounds {
    /// Measures one round on an empty stream.
    async fn add<S: Stream>(&mut self, load: &ClosedLoop, clients: &[Arc<S>]) -> Result<()> {
        let count = Arc::new(AtomicU64::new(0));
        let shared = (count.clone(), value());
        let append = move |client: Arc<S>, _| {
            let (count, value) = shared.clone();
            async move { client.append(&value).await.map(|()| _ = count.fetch_add(1, Ordering::Relaxed)) }
        };
        let measured = load.run(clients, append).await?;
        let (count, began) = (count.load(Ordering::Relaxed), Instant::now());
        timeout(OPERATION_TIMEOUT, clients[0].catch_up(count, &value())).await??;
        self.reads.push(count as f64 / began.elapsed().as_secs_f64());
        self.appends.push(measured.figures.rate());
        self.p99_millis.push(measured.figures.milliseconds(0.99));
        self.servers_micros.push(measured.cost.servers_micros);
        Ok(())
    }
}

async fn connect(cluster: &Cluster<'_>, clients: usize) -> Result<Vec<Atomix>> {
    Ok(try_join_all((0..clients).map(|_| Atomix::connect(cluster.addresses()))).await?)
}

async fn close(clients: &[Atomix]) -> Result<()> {
    Ok(try_join_all(clients.iter().map(Atomix::close)).await.map(drop)?)
}

async fn measure_puts(cluster: &Cluster<'_>, load: &ClosedLoop) -> Result<f64> {
    let (clients, value) = (connect(cluster, CLIENTS).await?, value());
    let maps =
        try_join_all(clients.iter().map(async |atomix| atomix.map("/bench-map").await.map(Arc::new))).await?;
    let put = move |map: Arc<DistributedMap<String, String>>, random: usize| {
        let value = value.clone();
        async move { Ok(map.put(&key(random % KEYS), &*value).await.map(drop)?) }
    };
    let measured = load.run(&maps, put).await?;
    close(&clients).await.map(|()| measured.figures.rate())
}

async fn measure_journal(
    cluster: &Cluster<'_>,
    load: &ClosedLoop,
    stalled: usize,
    rounds: &mut Rounds,
) -> Result<()> {
    let clients = connect(cluster, CLIENTS + stalled).await?;
    let open =
        async |atomix: &Atomix| atomix.journal::<String>(JOURNAL, retention(u64::MAX)).await.map(Arc::new);
    let journals = try_join_all(clients.iter().map(open)).await?;
    let (writers, readers) = journals.split_at(CLIENTS);
    let mut followers = try_join_all(readers.iter().map(|journal| journal.follow(Start::Beginning))).await?;
    // Let each reader get as far as waiting, which is when the servers know about it.
    for _ in 0..10 {
        ensure!(followers.iter_mut().all(|it| it.next().now_or_never().is_none()), "a new journal has items");
        sleep(Duration::from_millis(20)).await;
    }
    rounds.add::<DistributedJournal<String>>(load, writers).await?;
    clients[0].delete(JOURNAL).await?;
    close(&clients).await
}

/// Returns how much each server's resident memory grows for an item, beyond the item's 8 bytes.
///
/// The same items first pass through a journal that keeps few of them, so that the log's buffers have already
/// reached their full size. The items are small, because a snapshot can briefly copy their data.
async fn memory_per_item(system: &System, options: &Options) -> Result<Vec<f64>> {
    let mut cluster = Cluster::start(system, 3, &options.data)?;
    ready::<client::atomix::Atomix>(&mut cluster).await?;
    let atomix = Atomix::connect(cluster.addresses()).await?;
    let fill = async |path: &str, max_bytes| -> Result<(Vec<f64>, f64)> {
        let journal = atomix.journal::<String>(path, retention(max_bytes)).await?;
        for _ in 0..options.thousands {
            let transaction = Transaction::new();
            (0..BATCH).for_each(|_| _ = journal.within(&transaction).append("8 bytes."));
            transaction.commit().await?;
        }
        sleep(Duration::from_secs(2)).await;
        let resident = cluster.pids().into_iter().map(resident_mib).collect::<Result<_>>()?;
        Ok((resident, journal.status().await?.items as f64))
    };
    let (before, _) = fill("/warm-up", 4_096).await?;
    let (after, items) = fill(JOURNAL, u64::MAX).await?;
    atomix.close().await?;
    let beyond_data = |(after, before): (&f64, &f64)| (after - before) * f64::from(1 << 20) / items - 8.0;
    Ok(after.iter().zip(&before).map(beyond_data).collect())
}
