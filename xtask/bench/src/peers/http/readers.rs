//! Measures how much server memory is used by event streams whose readers have stalled while messages are
//! still being published.
//!
//! All streams belong to one caller, so they share one subscription. The benchmark fails if the leader's
//! resident memory grows by 64 MiB, if an election occurs, or if the server closes a stream too early.

use std::fs::read_to_string;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use harness::task::Result;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Connection, MEMBERS, atomix_leads, leader, metric};
use crate::measure::machine::{after, mib, resident_mib, sum};
use crate::measure::text;
use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::cluster::Cluster;
use crate::peers::system::System;

/// Maximum number of MiB by which the readers may raise the server's memory.
const GOAL: f64 = 64.0;
const WRITERS: usize = 8;
const MESSAGE_BYTES: usize = 4 << 10;
/// Time between two looks at the server's memory.
const SAMPLE: Duration = Duration::from_millis(20);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Streams whose readers take nothing after the head of the response
    #[arg(long, default_value_t = 1_000)]
    readers: usize,
    /// MiB of messages. They must be published within the server's time limit for a caller that does not read
    #[arg(long, default_value_t = 256)]
    mib: usize,
    /// Server binary [default: beside this program]
    #[arg(long, value_name = "PATH")]
    atomix: Option<PathBuf>,
    /// Folder on a disk for the members' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

/// The figures of the leader, which has all readers and writers. Sizes are in MiB.
struct Figures {
    peak_growth: f64,
    last_growth: f64,
    /// Bytes in the send queues of the server's sockets.
    unsent: f64,
    /// Growth of the memory of all TCP sockets of the machine, with the readers' own.
    all_sockets: f64,
    seconds: f64,
    terms: [f64; 2],
    closed_readers: f64,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let system = System { has_http: true, ..System::atomix(options.atomix.as_ref())? };
    system.installed_version()?;
    let without = measure(&system, 0, options).await?;
    let with = measure(&system, options.readers, options).await?;
    let row = |name: &str, pick: fn(&Figures) -> f64| {
        vec![name.into(), format!("{:.1}", pick(&without)), format!("{:.1}", pick(&with))]
    };
    let rows = [
        row("growth of resident memory at its peak, MiB", |figures| figures.peak_growth),
        row("growth of resident memory at the end, MiB", |figures| figures.last_growth),
        row("send queues of the server's sockets, MiB", |figures| figures.unsent),
        row("kernel memory of all sockets, with the readers' own, MiB", |figures| figures.all_sockets),
        row("time of the writer, s", |figures| figures.seconds),
        row("term before", |figures| figures.terms[0]),
        row("term after", |figures| figures.terms[1]),
    ];
    let head = [
        format!("{} MiB of events", options.mib),
        "no reader".into(),
        format!("{} readers", options.readers),
    ];
    println!("{}", text::table(&head, &rows));
    let cost = with.peak_growth - without.peak_growth;
    println!("The readers cost {cost:.1} MiB of resident memory; the goal is under {GOAL} MiB.");
    let closed = with.closed_readers;
    ensure!(
        closed == 0.0,
        "{closed} readers were closed before the end, so the figures are too low: lower --mib"
    );
    ensure!(with.terms[0] == with.terms[1], "there was an election");
    ensure!(cost < GOAL, "the readers cost too much");
    Ok(())
}

async fn measure(system: &System, readers: usize, options: &Options) -> Result<Figures> {
    let mut cluster = Cluster::start(system, MEMBERS, &options.data)?;
    let leader = leader(&mut cluster, atomix_leads).await?;
    let (address, pid) = (cluster.http_addresses().swap_remove(leader), cluster.pids()[leader]);
    publish(address.clone(), 1, 0).await?;
    let (memory, sockets, term) =
        (resident_mib(pid)?, sockets_mib()?, metric(&address, "atomix_term{").await?);
    let mut standing = Vec::new();
    for _ in 0..readers {
        let mut reader = Connection::open(&address).await?;
        let (status, _) = reader.begin("GET", "/v1/topics/events/bench", "").await?;
        ensure!(status == 200, "reader {} got the status {status}", standing.len() + 1);
        standing.push(reader);
    }
    let begin = Instant::now();
    let messages = (options.mib << 20) / MESSAGE_BYTES / WRITERS;
    let mut writers =
        JoinSet::from_iter((0..WRITERS).map(|_| publish(address.clone(), messages, readers.min(1))));
    let mut peak = memory;
    while !writers.is_empty() {
        if let Ok(Some(writer)) = timeout(SAMPLE, writers.join_next()).await {
            writer??;
        }
        peak = peak.max(resident_mib(pid)?);
    }
    let seconds = begin.elapsed().as_secs_f64();
    // Metrics may be a second old.
    sleep(Duration::from_millis(1_500)).await;
    cluster.check()?;
    // The request for the metric has a connection too.
    let open = metric(&address, r#"atomix_http_connections{listener="http""#).await? - 1.0;
    Ok(Figures {
        peak_growth: peak - memory,
        last_growth: resident_mib(pid)? - memory,
        unsent: unsent_mib(&address)?,
        all_sockets: sockets_mib()? - sockets,
        seconds,
        terms: [term, metric(&address, "atomix_term{").await?],
        closed_readers: (standing.len() as f64 - open).max(0.0),
    })
}

/// Publishes messages, each of which must reach this many subscriptions in the cluster.
async fn publish(address: String, messages: usize, subscriptions: usize) -> Result<()> {
    let mut connection = Connection::open(&address).await?;
    let message = format!(r#""{}""#, "m".repeat(MESSAGE_BYTES));
    let expected = format!(r#""subscriptions":{subscriptions}}}"#);
    for _ in 0..messages {
        let reply =
            timeout(OPERATION_TIMEOUT, connection.call("POST", "/v1/topics/messages/bench", &message));
        let reply = reply.await??;
        ensure!(reply.contains(&expected), "expected {expected}, found {reply}");
    }
    Ok(())
}

fn sockets_mib() -> Result<f64> {
    let pages = sum(after(&read_to_string("/proc/net/sockstat")?, "TCP:")?, &[9])?;
    Ok(mib(pages as u64 * rustix::param::page_size() as u64))
}

fn unsent_mib(address: &str) -> Result<f64> {
    let port = format!(":{:04X}", address.parse::<std::net::SocketAddr>()?.port());
    let queue = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [_, local, _, _, queues, ..] if local.ends_with(&port) => {
            u64::from_str_radix(queues.split(':').next()?, 16).ok()
        }
        _ => None,
    };
    Ok(mib(read_to_string("/proc/net/tcp")?.lines().filter_map(queue).sum()))
}
