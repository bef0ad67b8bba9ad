//! `cargo xtask bench write`: durable writes through three servers, beside what the disk gives alone.

use std::path::Path;
use std::time::{Duration, Instant};

use atomix::Counters;
use atomix_cli::cluster::Cluster;
use atomix_cli::status::ratio;
use harness::load::{Load, VALUE, WAIT, Writes};
use harness::task::Result;

use super::table::{Row, print_table};
use crate::measure::machine::{RawFile, cpu_micros, switches};

/// Numbers of writes in flight that are measured.
const OUTSTANDING: [u64; 3] = [1, 64, 256];
/// The number at which the servers must batch.
const BATCHED: u64 = 64;
/// Keys that are overwritten.
const KEYS: u64 = 10_000;
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(5);
const DISK: Duration = Duration::from_secs(2);
/// One write of the disk alone, and the length of the file that these writes overwrite.
const BLOCK: &[u8] = &[0x5a; 4 << 10];
const FILE_BYTES: u64 = 16 << 20;

/// Measures. Returns whether every write was done, and the servers batched.
pub(super) async fn run(cluster: &Cluster) -> Result<bool> {
    println!("write: three server processes, fsync on, one client, closed loop");
    println!("{} B values over {KEYS} keys, {MEASURED:?} each", VALUE.start);
    let directory = cluster.directory(cluster.leader(WAIT).await?);
    let before = durable_writes_per_second(&directory)?;
    let mut rows = Vec::new();
    let mut passed = true;
    for outstanding in OUTSTANDING {
        passed &= measure(cluster, outstanding, &mut rows).await?;
    }
    let after = durable_writes_per_second(&directory)?;
    print_table(&rows);
    println!("at {BATCHED} outstanding, the last three columns must exceed 1");
    println!("this machine alone, 4 KiB write + fdatasync: {before:.0}/s before, {after:.0}/s after");
    Ok(passed)
}

/// Returns how many times per second 4 KiB are written and synced, in a zero-filled file in a directory.
fn durable_writes_per_second(directory: &Path) -> Result<f64> {
    let mut file = RawFile::new(tempfile::tempfile_in(directory)?, FILE_BYTES)?;
    let begin = Instant::now();
    let mut writes = 0.0;
    while begin.elapsed() < DISK {
        file.append(BLOCK)?;
        writes += 1.0;
    }
    Ok(writes / begin.elapsed().as_secs_f64())
}

/// Returns processor microseconds and context switches so far: each of all processes, and of the client
/// alone.
fn usage(cluster: &Cluster) -> Result<[f64; 4]> {
    let client = vec![std::process::id()];
    let all = [cluster.pids(), client.clone()].concat();
    Ok([cpu_micros(&all)?, cpu_micros(&client)?, switches(&all), switches(&client)])
}

/// Adds a row. Returns whether it is as required.
async fn measure(cluster: &Cluster, outstanding: u64, rows: &mut Vec<Row>) -> Result<bool> {
    let mut load = Load::on(cluster, "/bench/write", Writes::new(outstanding, KEYS / outstanding, VALUE));
    tokio::time::sleep(WARM_UP).await;
    let leader = cluster.leader(WAIT).await?;
    let counters = async || cluster.status(leader).await.map(|status| status.counters).unwrap_or_default();
    load.figures().await?;
    let before = counters().await;
    let used_before = usage(cluster)?;
    tokio::time::sleep(MEASURED).await;
    let figures = load.figures().await?;
    let used = usage(cluster)?;
    let after = counters().await;
    load.stop().await;
    let [per_sync, per_append] = batches(&after, &before);
    let per_put = |column: usize| (used[column] - used_before[column]) / figures.count().max(1) as f64;
    let [cpu, client_cpu, switches, client_switches] = std::array::from_fn(per_put);
    rows.push(vec![
        ("outstanding", outstanding.to_string()),
        ("puts/s", format!("{:.0}", figures.rate())),
        ("p50 ms", format!("{:.2}", figures.milliseconds(0.5))),
        ("p99 ms", format!("{:.2}", figures.milliseconds(0.99))),
        ("CPU us/put", format!("{cpu:.0}")),
        ("of it client", format!("{client_cpu:.0}")),
        ("switches/put", format!("{switches:.1}")),
        ("of it client", format!("{client_switches:.1}")),
        ("failed", load.failed().to_string()),
        ("entries/sync", format!("{per_sync:.1}")),
        ("entries/append", format!("{per_append:.1}")),
        // This counter is a maximum since the server's start.
        ("largest in flight", after.largest_in_flight.to_string()),
    ]);
    let batched = per_sync > 1.0 && per_append > 1.0 && after.largest_in_flight > 1;
    Ok(load.failed() == 0 && (batched || outstanding != BATCHED))
}

/// Returns the entries per sync and the entries per append, between two readings of the counters.
fn batches(after: &Counters, before: &Counters) -> [f64; 2] {
    let grown = |counter: fn(&Counters) -> u64| counter(after).saturating_sub(counter(before));
    let per_sync = ratio(grown(|of| of.entries_synced), grown(|of| of.syncs));
    let per_append = ratio(grown(|of| of.entries_sent), grown(|of| of.appends_sent));
    [per_sync.unwrap_or(0.0), per_append.unwrap_or(0.0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_those_of_the_measured_time() {
        let before = Counters { syncs: 5, entries_synced: 10, appends_sent: 1, ..Counters::default() };
        let after = Counters { syncs: 7, entries_synced: 20, appends_sent: 3, entries_sent: 6, ..before };
        assert_eq!(batches(&after, &before), [5.0, 3.0]);
    }
}
