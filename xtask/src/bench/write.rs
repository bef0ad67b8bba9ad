//! `cargo xtask bench write`: durable writes through three servers, beside what the disk gives alone.

use std::time::Duration;

use atomix::Counters;
use atomix_cli::cluster::Cluster;
use atomix_cli::status::ratio;

use super::machine::{Usage, durable_writes_per_second};
use super::rounds::{Row, print_table};
use crate::load::{Clients, Load, VALUE, WAIT, Writes};
use crate::task::Result;

/// Numbers of writes in flight that are measured.
const OUTSTANDING: [u64; 3] = [1, 64, 256];
/// The number at which the servers must batch.
const BATCHED: u64 = 64;
/// Keys that are overwritten.
const KEYS: u64 = 10_000;
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(5);
const DISK: Duration = Duration::from_secs(2);

/// Measures. Returns whether every write was done, and the servers batched.
pub(super) async fn run(cluster: &Cluster) -> Result<bool> {
    println!("write: three server processes, fsync on, one client, closed loop");
    println!("{} B values over {KEYS} keys, {MEASURED:?} each", VALUE.start);
    let directory = cluster.directory(cluster.leader(WAIT).await?);
    let before = durable_writes_per_second(&directory, DISK)?;
    let (mut rows, mut passed) = (Vec::new(), true);
    for outstanding in OUTSTANDING {
        passed &= measure(cluster, outstanding, &mut rows).await?;
    }
    let after = durable_writes_per_second(&directory, DISK)?;
    print_table(&rows);
    println!("at {BATCHED} outstanding, the last three columns must exceed 1");
    println!("this machine alone, 4 KiB write + fdatasync: {before:.0}/s before, {after:.0}/s after");
    Ok(passed)
}

/// Adds a row. Returns whether it is as required.
async fn measure(cluster: &Cluster, outstanding: u64, rows: &mut Vec<Row>) -> Result<bool> {
    let clients = Clients::new(cluster.addresses(), "/bench/write");
    let mut load = Load::start(clients, Writes::new(outstanding, KEYS / outstanding, VALUE));
    tokio::time::sleep(WARM_UP).await;
    let leader = cluster.leader(WAIT).await?;
    let counters = async || cluster.status(leader).await.map(|status| status.counters).unwrap_or_default();
    let usage = || (Usage::of_servers(cluster), Usage::of(&[std::process::id()]));
    load.figures().await?;
    let (counters_before, (servers, client)) = (counters().await, usage());
    tokio::time::sleep(MEASURED).await;
    let figures = load.figures().await?;
    let ((servers_after, client_after), counters_after) = (usage(), counters().await);
    load.stop().await;
    let (servers, client) = (servers_after.since(servers), client_after.since(client));
    let counters = difference(&counters_after, &counters_before);
    let per_sync = ratio(counters.entries_synced, counters.syncs).unwrap_or(0.0);
    let per_append = ratio(counters.entries_sent, counters.appends_sent).unwrap_or(0.0);
    let puts = figures.count().max(1) as f64;
    rows.push(vec![
        ("outstanding", outstanding.to_string()),
        ("puts/s", format!("{:.0}", figures.rate())),
        ("p50 ms", format!("{:.2}", figures.milliseconds(0.5))),
        ("p99 ms", format!("{:.2}", figures.milliseconds(0.99))),
        ("CPU us/put", format!("{:.0}", (servers.cpu + client.cpu).as_micros() as f64 / puts)),
        ("of it client", format!("{:.0}", client.cpu.as_micros() as f64 / puts)),
        ("switches/put", format!("{:.1}", (servers.switches + client.switches) as f64 / puts)),
        ("of it client", format!("{:.1}", client.switches as f64 / puts)),
        ("failed", load.failed().to_string()),
        ("entries/sync", format!("{per_sync:.1}")),
        ("entries/append", format!("{per_append:.1}")),
        ("largest in flight", counters.largest_in_flight.to_string()),
    ]);
    let batched = per_sync > 1.0 && per_append > 1.0 && counters.largest_in_flight > 1;
    Ok(load.failed() == 0 && (batched || outstanding != BATCHED))
}

fn difference(after: &Counters, before: &Counters) -> Counters {
    Counters {
        syncs: after.syncs.saturating_sub(before.syncs),
        entries_synced: after.entries_synced.saturating_sub(before.entries_synced),
        appends_sent: after.appends_sent.saturating_sub(before.appends_sent),
        entries_sent: after.entries_sent.saturating_sub(before.entries_sent),
        // This counter is a maximum since the server's start, and no sum.
        largest_in_flight: after.largest_in_flight,
        ..Counters::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_those_of_the_measured_time() {
        let before = Counters { syncs: 5, entries_synced: 10, largest_in_flight: 1, ..Counters::default() };
        let after = Counters { syncs: 7, entries_synced: 20, largest_in_flight: 3, ..Counters::default() };
        let between = difference(&after, &before);
        assert_eq!((between.syncs, between.entries_synced, between.largest_in_flight), (2, 10, 3));
    }
}
