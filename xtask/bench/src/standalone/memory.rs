//! `cargo xtask bench memory`: measures a server's memory while ten million entries go through its log, with
//! snapshots and compaction.
//!
//! Clients send puts to a single-server cluster as fast as it accepts them. They keep overwriting the same
//! keys, so the state doesn't grow, and neither should the memory used for consensus, sessions, the log,
//! snapshots and compaction. The log must also be short at the end, which shows that it was compacted.

use std::time::{Duration, Instant};

use atomix_cli::cluster::Cluster;
use atomix_cli::table::Table;
use atomix_protocol::limits;
use harness::load::{Load, VALUE, WAIT, Writes};
use harness::server::files;
use harness::task::Result;

use crate::measure::machine::{mib, resident_mib};

/// Entries that must go through the log.
const ENTRIES: u64 = 10_000_000;
/// Entries after which the memory is compared with the later one.
const FIRST: u64 = 1_000_000;
/// Sessions, and puts in flight of each. Each put in flight has a key of its own.
const SESSIONS: u64 = 2;
const OUTSTANDING: u64 = 512;
/// Time between two looks at the server.
const LOOK: Duration = Duration::from_millis(50);
/// Bytes of log between two snapshots, by default.
const SNAPSHOT_BYTES: u64 = limits::SNAPSHOT_LOG_BYTES;
/// Maximum bytes of the log at the end: the part behind the older of two snapshots, what came while the newer
/// one was made, and segments that are spare, in reserve or prepared.
const LOG_BYTES: u64 = 8 * SNAPSHOT_BYTES;
/// Greatest factor by which the memory may grow.
const WANTED: f64 = 2.0;

/// Measures. Returns whether the memory stayed within its bound.
pub(super) async fn run(cluster: &Cluster) -> Result<bool> {
    println!("memory: one server process, fsync on, a snapshot per {} MiB of log", mib(SNAPSHOT_BYTES));
    println!("{SESSIONS} clients with {OUTSTANDING} puts of {} B in flight each", VALUE.start);
    let loads = ["/bench/memory/0", "/bench/memory/1"]
        .map(|path| Load::on(cluster, path, Writes::new(OUTSTANDING, 1, VALUE)));
    let bounded = watch(cluster).await?;
    for mut load in loads {
        load.stop().await;
        ensure!(load.failed() == 0, "writes failed: {:?}", load.counts());
    }
    let mut segments = files(&cluster.directory(0))?;
    segments.retain(|name, _| name.ends_with(".seg"));
    let bytes = segments.values().map(|(bytes, _)| bytes).sum();
    println!("{:.0} MiB of values went through the log", mib(ENTRIES * VALUE.start));
    println!("{} segments are left, {:.0} MiB of at most {:.0}", segments.len(), mib(bytes), mib(LOG_BYTES));
    Ok(bounded && bytes <= LOG_BYTES)
}

/// Watches the server until all entries are written, and prints a row for each million. Returns whether its
/// memory stayed within the bound.
async fn watch(cluster: &Cluster) -> Result<bool> {
    let pid = cluster.pid(0).ok_or("the server has ended")?;
    let mut table = Table::new(["entries", "entries/s", "memory, MiB", "most since, MiB", "snapshots"]);
    let mut entries = 0;
    let mut snapshots = 0;
    let mut first = 0.0;
    let mut most_after = 0.0;
    let start = Instant::now();
    let mut progress = Instant::now();
    for goal in (FIRST..=ENTRIES).step_by(FIRST as usize) {
        let begin = Instant::now();
        let before = entries;
        let mut memory = 0.0;
        let mut most = 0.0;
        while entries < goal {
            tokio::time::sleep(LOOK).await;
            memory = resident_mib(pid)?;
            most = memory.max(most);
            let status = cluster.status(0).await.ok_or("the server does not answer")?;
            snapshots = status.counters.snapshots_taken;
            if status.durable_index.0 > entries {
                (entries, progress) = (status.durable_index.0, Instant::now());
            }
            ensure!(progress.elapsed() <= WAIT, "nothing was written for {WAIT:?}");
        }
        (first, most_after) = if goal == FIRST { (memory, 0.0) } else { (first, f64::max(most, most_after)) };
        let rate = (entries - before) as f64 / begin.elapsed().as_secs_f64();
        table.row([entries as f64, rate, memory, most, snapshots as f64].map(|cell| format!("{cell:.0}")));
    }
    let ratio = most_after / first;
    println!("{table}\n{entries} entries in {:.0?}; memory after {FIRST}: {first:.0} MiB", start.elapsed());
    println!("the most after that: {most_after:.0} MiB; ratio {ratio:.2}, at most {WANTED} is wanted");
    ensure!(snapshots > 0, "the server has taken no snapshot, so the memory is not that of a long run");
    Ok(ratio <= WANTED)
}
