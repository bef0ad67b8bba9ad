//! Compares the rate limiter with `put`, and with a limiter in Lua on a Redis that syncs every write.

mod callers;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use atomix::Atomix;
use harness::task::{Context as _, Result};
use serde::Serialize;
use tokio::process::Command;
use tokio::sync::Mutex;

use self::callers::{Caller, Lua, Native};
use crate::measure::text::{self, figure, integer};
use crate::measure::workers::for_each;
use crate::peers::cluster::Cluster;
use crate::peers::load::{ClosedLoop, key};
use crate::peers::machine::{self, Usage};
use crate::peers::outage::ready;
use crate::peers::python::Script;
use crate::peers::redis::Redis;
use crate::peers::system::System;
use crate::peers::tasks::output;
use crate::peers::{client, http};

const MAP: &str = "/bench-map";
const LIMITER: &str = "/bench-limiter";
/// Time of each load that does not count.
const WARM_UP: Duration = Duration::from_millis(500);
/// The number of Rust clients, which share the callers.
const CLIENTS: usize = 4;
/// The number of calls that are outstanding while the keys are created.
const FILLERS: usize = 512;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Length of each load
    #[arg(long, default_value = "2", value_parser = text::seconds)]
    seconds: Duration,
    /// Number of keys in the loads with many keys
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(100..))]
    keys: u32,
    /// Callers, each with one call outstanding
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    callers: u16,
    /// Server binary [default: beside this program]
    #[arg(long, value_name = "PATH")]
    atomix: Option<PathBuf>,
    /// Binary of Redis
    #[arg(long, value_name = "PATH", default_value = "redis-server")]
    redis: PathBuf,
    /// Also measure the Python client, with this interpreter, which needs the packages h11 and httptools
    #[arg(long, value_name = "PATH")]
    python: Option<PathBuf>,
    /// Folder on a disk for the servers' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

#[derive(Clone, Copy, Serialize)]
#[serde(untagged)]
enum Call {
    Put,
    Acquire(Acquire),
}

/// A call to a limiter that refills one permit per period, and the result that it must get.
#[derive(Clone, Copy, Debug, Serialize)]
struct Acquire {
    period_ms: u64,
    burst: u64,
    cost: u64,
    is_permitted: bool,
}

/// The keys of three loads, which make the calls in [`Keys::calls`].
#[derive(Clone, Copy, Serialize)]
struct Keys {
    first: usize,
    count: usize,
}

impl Keys {
    /// Returns a `put`, a permitted call and a rejected call.
    ///
    /// The buckets are large and refill slowly. Once a key has been used, it therefore remains for the whole
    /// run, always has one more permit, and never has a whole burst.
    fn calls(self) -> [Call; 3] {
        // A single key gets far more calls. Lua's numbers can't count that many hours in microseconds.
        let (period_ms, burst) =
            if self.count == 1 { (1_000, 1_000_000_000) } else { (3_600_000, 1_000_000) };
        let permitted = Acquire { period_ms, burst, cost: 1, is_permitted: true };
        let rejected = Acquire { cost: permitted.burst, is_permitted: false, ..permitted };
        [Call::Put, Call::Acquire(permitted), Call::Acquire(rejected)]
    }
}

/// Calls per second, and the servers' processor time for each call in microseconds.
type Measured = (f64, f64);

pub(crate) async fn run(options: &Options) -> Result<()> {
    let system = System { has_http: true, ..System::atomix(options.atomix.as_ref())? };
    let redis = output(Command::new(&options.redis).arg("--version")).await;
    let redis = redis.context("run `apt install redis-server`, or pass --redis")?;
    let versions = [machine::describe()?, system.installed_version()?, redis];
    let mut rows = atomix_rows(&system, options).await?;
    rows.extend(redis_rows(options).await?);

    let head = [
        "client",
        "keys",
        "put/s",
        "permitted/s",
        "permitted ÷ put",
        "rejected/s",
        "servers' µs, permitted",
        "servers' µs, rejected",
        "rejected ÷ permitted",
    ];
    println!("\n{}", text::table(&head.map(String::from), &rows));
    println!("- {}", versions.join("\n- "));
    println!("- {} callers, and loads of {:?}; Redis's put is `SET`", options.callers, options.seconds);
    println!("- Atomix syncs three copies, and the time of all three servers counts. Redis syncs one copy");
    Ok(())
}

async fn atomix_rows(system: &System, options: &Options) -> Result<Vec<Vec<String>>> {
    let mut cluster = Cluster::start(system, 3, &options.data)?;
    let leader = ready::<client::atomix::Atomix>(&mut cluster).await?;
    let gateway = &cluster.http_addresses()[leader];
    let mut natives = Vec::new();
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let atomix = Atomix::connect(cluster.addresses()).await?;
        natives.push(Arc::new(Native::new(&atomix).await?));
        clients.push(atomix);
    }
    let load = options.load(cluster.pids());
    let mut rows = Vec::new();
    for keys in options.key_sets() {
        fill(&natives, keys).await?;
        rows.push(row("Rust", keys, async |call| measure(&load, &natives, keys, call).await).await?);
        let mut connections = Vec::new();
        for _ in 0..options.callers {
            connections.push(Arc::new(Mutex::new(http::Connection::open(gateway).await?)));
        }
        rows.push(row("HTTP", keys, async |call| measure(&load, &connections, keys, call).await).await?);
        if let Some(python) = &options.python {
            let measure = async |call| measure_python(python, gateway, &load, keys, call).await;
            rows.push(row("Python", keys, measure).await?);
        }
    }
    for atomix in clients {
        atomix.close().await?;
    }
    cluster.check()?;
    Ok(rows)
}

async fn redis_rows(options: &Options) -> Result<Vec<Vec<String>>> {
    let redis = Redis::start(&options.redis, &options.data).await?;
    let mut callers = Vec::new();
    for _ in 0..FILLERS.max(options.callers.into()) {
        callers.push(Arc::new(Lua::new(redis.connect().await?).await?));
    }
    let load = options.load(Vec::from_iter(redis.process.id()));
    let mut rows = Vec::new();
    for keys in options.key_sets() {
        fill(&callers, keys).await?;
        let measure = async |call| measure(&load, &callers[..load.workers], keys, call).await;
        rows.push(row("Lua on Redis", keys, measure).await?);
    }
    Ok(rows)
}

impl Options {
    fn key_sets(&self) -> [Keys; 2] {
        [Keys { first: 0, count: 1 }, Keys { first: 1, count: self.keys as usize }]
    }

    fn load(&self, servers: Vec<u32>) -> ClosedLoop {
        ClosedLoop { workers: self.callers.into(), warm_up: WARM_UP, length: self.seconds, servers }
    }
}

/// Creates the keys in both the map and the limiter.
async fn fill<C: Caller>(callers: &[Arc<C>], keys: Keys) -> Result<()> {
    let callers = callers.to_vec();
    let create = move |number: usize| {
        let caller = callers[number % callers.len()].clone();
        async move {
            let [put, permitted, _] = keys.calls();
            caller.call(&key(number), put).await?;
            caller.call(&key(number), permitted).await
        }
    };
    for_each(keys.first..keys.first + keys.count, FILLERS, create).await.map(drop)
}

async fn row(name: &str, keys: Keys, measure: impl AsyncFn(Call) -> Result<Measured>) -> Result<Vec<String>> {
    let [put, permitted, rejected] = keys.calls();
    let (put, permitted, rejected) =
        (measure(put).await?, measure(permitted).await?, measure(rejected).await?);
    let rates = [put.0, permitted.0, permitted.0 / put.0, rejected.0];
    let figures = rates.into_iter().chain([permitted.1, rejected.1, rejected.1 / permitted.1]).map(figure);
    let row = Vec::from_iter([name.into(), integer(keys.count)].into_iter().chain(figures));
    eprintln!("{}", row.join(" | "));
    Ok(row)
}

async fn measure<C: Caller>(
    load: &ClosedLoop,
    callers: &[Arc<C>],
    keys: Keys,
    call: Call,
) -> Result<Measured> {
    let operation = move |caller: Arc<C>, random: usize| async move {
        caller.call(&key(keys.first + random % keys.count), call).await
    };
    let measured = load.run(callers, operation).await?;
    Ok((measured.figures.rate(), measured.cost.servers_micros))
}

/// Runs one load in `python/tools/limiter_load.py`, which prints its count of calls when the measured time
/// begins and when it ends.
async fn measure_python(
    python: &Path,
    gateway: &str,
    load: &ClosedLoop,
    keys: Keys,
    call: Call,
) -> Result<Measured> {
    let plan = serde_json::json!({
        "url": format!("http://{gateway}"), "map": MAP, "limiter": LIMITER, "keys": keys, "acquire": call,
        "callers": load.workers, "pauses": [load.warm_up.as_secs_f64(), load.length.as_secs_f64()],
    });
    let mut script = Script::start(python, "limiter_load", &plan.to_string(), &[])?;
    let mut sample = async || -> Result<(f64, f64, Usage)> {
        let (calls, seconds) = script.read().await?;
        Ok((calls, seconds, Usage::now(&load.servers)?))
    };
    let (before, after) = (sample().await?, sample().await?);
    script.finish().await?;
    let calls = after.0 - before.0;
    Ok((calls / (after.1 - before.1), after.2.per_operation(before.2, calls).servers_micros))
}
