//! Measures writes and linearizable reads per second over HTTP. Atomix and etcd take turns within each round.
//!
//! One load generator drives Atomix's `/v1/maps/entry` and etcd's `/v3/kv` routes over persistent
//! connections, each with one request in flight, and checks every response. Each write to Atomix has a
//! numbered idempotency key, so that it would be safe to retry.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use harness::task::Result;
use tokio::sync::Mutex;

use super::{Connection, MEMBERS, atomix_leads, leader};
use crate::measure::rounds::ratios;
use crate::measure::text::{self, cell};
use crate::measure::workers::closed_loop;
use crate::peers::cluster::Cluster;
use crate::peers::machine;
use crate::peers::system::{Kind, System};

const KEYS: usize = 1_000;
const VALUE_BYTES: usize = 256;
/// Time of each load that does not count.
const WARM_UP: Duration = Duration::from_secs(1);
const ROWS: [&str; 4] = [
    "writes at the leader",
    "linearizable reads at the leader",
    "writes at all members",
    "linearizable reads at all members",
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Rounds, each on fresh members
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each load
    #[arg(long, default_value = "3", value_parser = text::seconds)]
    seconds: Duration,
    /// Connections, each with one request outstanding
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
    /// Server binary [default: beside this program]
    #[arg(long, value_name = "PATH")]
    atomix: Option<PathBuf>,
    /// Binary of etcd
    #[arg(long, value_name = "PATH", default_value = "etcd")]
    etcd: PathBuf,
    /// Folder on a disk for the members' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

/// A request, and a text that its reply must contain.
struct Exchange {
    method: &'static str,
    target: String,
    body: String,
    expected: String,
    is_keyed: bool,
}

/// A connection, which numbers its writes.
struct Writer {
    connection: Connection,
    id: u64,
    writes: u64,
}

impl Writer {
    async fn open(address: &str) -> Result<Self> {
        Ok(Writer { connection: Connection::open(address).await?, id: random(), writes: 0 })
    }

    fn next_header(&mut self) -> String {
        self.writes += 1;
        format!("idempotency-key: atomix-numbered:{:032x}:{}:{:016x}\r\n", self.id, self.writes, random())
    }
}

fn random() -> u64 {
    RandomState::new().hash_one(())
}

impl Exchange {
    /// Returns the write and the read of one key. Each key has its own value.
    fn pair(kind: Kind, number: usize) -> (Self, Self) {
        let key = format!("key-{number:012}");
        let value = format!("{key:v<VALUE_BYTES$}");
        let new = |method, target: &str, body, expected| Exchange {
            method,
            target: target.into(),
            body,
            expected,
            is_keyed: false,
        };
        if kind == Kind::Etcd {
            let (key, value) =
                (BASE64_STANDARD.encode(&key), format!(r#""value":"{}""#, BASE64_STANDARD.encode(&value)));
            let put = format!(r#"{{"key":"{key}",{value}}}"#);
            let write = new("POST", "/v3/kv/put", put, r#""revision":"#.into());
            return (write, new("POST", "/v3/kv/range", format!(r#"{{"key":"{key}"}}"#), value));
        }
        let (target, value) = (format!("/v1/maps/entry/bench?key={key}"), format!(r#""{value}""#));
        let write = new("PUT", &target, value.clone(), r#""version":"#.into());
        (Exchange { is_keyed: true, ..write }, new("GET", &target, String::new(), value))
    }

    async fn run(&self, writer: &mut Writer) -> Result<()> {
        writer.connection.headers = if self.is_keyed { writer.next_header() } else { String::new() };
        let reply = writer.connection.call(self.method, &self.target, &self.body).await?;
        ensure!(reply.contains(&self.expected), "{} {}: wrong reply: {reply}", self.method, self.target);
        Ok(())
    }
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let atomix = System { has_http: true, ..System::atomix(options.atomix.as_ref())? };
    let etcd = System { has_http: true, ..System::new(Kind::Etcd, "etcd", &options.etcd) };
    let mut notes = format!("- Machine: {}\n", machine::describe()?);
    for system in [&atomix, &etcd] {
        notes += &format!("- {}: {}\n", system.name, system.installed_version()?);
    }
    let mut rates = ROWS.map(|_| [Vec::new(), Vec::new()]);
    for number in 1..=options.rounds {
        for (column, system) in [&atomix, &etcd].into_iter().enumerate() {
            let measured = round(system, options).await?;
            eprintln!("round {number}, {}: {measured:.0?}", system.name);
            rates.iter_mut().zip(measured).for_each(|(row, rate)| row[column].push(rate));
        }
    }
    let head = ["per second", "Atomix", "etcd", "Atomix ÷ etcd"].map(String::from);
    let row = |(name, [ours, theirs]): (&str, [Vec<f64>; 2])| {
        vec![name.into(), cell(&ours), cell(&theirs), cell(&ratios(&ours, &theirs))]
    };
    println!("\n{}", text::table(&head, &Vec::from_iter(ROWS.into_iter().zip(rates).map(row))));
    let Options { rounds, seconds, connections, .. } = options;
    println!("{notes}- Median (minimum–maximum) of {rounds} rounds, with loads of {seconds:?}");
    println!("- {connections} connections; {KEYS} keys of 16 bytes, values of {VALUE_BYTES} bytes");
    Ok(())
}

/// Returns the rates of fresh members, in the order of [`ROWS`].
async fn round(system: &System, options: &Options) -> Result<Vec<f64>> {
    let mut cluster = Cluster::start(system, MEMBERS, &options.data)?;
    let leader = match system.kind {
        Kind::Etcd => leader(&mut cluster, etcd_leads).await?,
        _ => leader(&mut cluster, atomix_leads).await?,
    };
    let all = cluster.http_addresses();
    let (writes, reads): (Vec<_>, Vec<_>) = (0..KEYS).map(|key| Exchange::pair(system.kind, key)).unzip();
    let mut filler = Writer::open(&all[leader]).await?;
    for write in &writes {
        write.run(&mut filler).await?;
    }
    let loads: [Arc<[Exchange]>; 2] = [writes.into(), reads.into()];
    let mut rates = Vec::new();
    for addresses in [&all[leader..=leader], &all] {
        for exchanges in &loads {
            rates.push(rate(addresses, exchanges, options).await?);
        }
    }
    cluster.check()?;
    Ok(rates)
}

async fn rate(addresses: &[String], exchanges: &Arc<[Exchange]>, options: &Options) -> Result<f64> {
    let mut connections = Vec::new();
    for address in addresses.iter().cycle().take(options.connections.into()) {
        connections.push(Arc::new(Mutex::new(Writer::open(address).await?)));
    }
    let start = Instant::now() + WARM_UP;
    let worker = |number: usize| {
        let shared = (connections[number].clone(), exchanges.clone());
        move |turn: usize| {
            let (connection, exchanges) = shared.clone();
            async move { exchanges[turn % KEYS].run(&mut *connection.lock().await).await }
        }
    };
    Ok(closed_loop(connections.len(), start..start + options.seconds, worker).await?.rate())
}

async fn etcd_leads(address: &str) -> Result<bool> {
    let mut connection = Connection::open(address).await?;
    let status = connection.call("POST", "/v3/maintenance/status", "{}").await?;
    let id = |name: &str| status.split_once(&format!(r#""{name}":""#))?.1.split('"').next();
    Ok(id("leader").is_some() && id("leader") == id("member_id"))
}
