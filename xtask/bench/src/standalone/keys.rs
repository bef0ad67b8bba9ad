//! `cargo xtask bench keys`: measures writes to a map with a million keys, including while a client reads
//! pages and while many entries expire.

use std::time::{Duration, Instant};

use atomix::{Atomix, DistributedMap};
use atomix_cli::cluster::Cluster;
use harness::figures::Figures;
use harness::load::{Load, VALUE, WAIT, Writes, value};
use harness::task::Result;

use crate::measure::machine::resident_mib;
use crate::measure::workers::for_each;

/// Keys of the map.
const KEYS: u64 = 1_000_000;
/// Entries of a page, and number of pages.
const PAGE: u64 = 100;
const PAGES: u64 = 5_000;
/// Entries that expire at the same time.
const EXPIRING: u64 = 100_000;
/// Clients that fill the map, and puts in flight of each.
const CLIENTS: usize = 4;
const OUTSTANDING: usize = 256;
const WRITERS: u64 = 64;
/// How long writes are measured without other work.
const SPAN: Duration = Duration::from_secs(5);
/// Greatest factor by which the 99th percentile of writes may grow while entries expire.
const WANTED: f64 = 2.0;

type Map = DistributedMap<u64, Vec<u8>>;

/// Measures. Returns whether all entries expire, and writes are not much slower meanwhile.
pub(super) async fn run(cluster: &Cluster) -> Result<bool> {
    println!("keys: three server processes, fsync on; {KEYS} keys with {} B values", VALUE.start);
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(Atomix::connect(cluster.addresses()).await?);
    }
    let began = Instant::now();
    fill(&clients, "/bench/keys", KEYS, None).await?;
    let pids = cluster.pids().into_iter();
    let sizes = pids.map(|pid| Ok(format!("{:.0}", resident_mib(pid)?))).collect::<Result<Vec<_>>>()?;
    println!("filled in {:.1} s; MiB of the servers: {}", began.elapsed().as_secs_f64(), sizes.join(", "));

    let writes = Writes::new(WRITERS, 50, VALUE);
    let mut load = Load::on(cluster, "/bench/load", writes);
    tokio::time::sleep(SPAN).await;
    load.figures().await?;
    let map: Map = clients[0].map("/bench/keys").await?;
    let mut pages = Figures::default();
    for number in 0..PAGES {
        let from = KEYS / 2 + number * 7 % 1_000;
        let began = Instant::now();
        let page = map.range(from..).limit(PAGE).all().await?;
        pages.add(began, Instant::now());
        let is_right = page.len() as u64 == PAGE && page[0].0 == from;
        ensure!(is_right, "a page from {from} on has {} entries", page.len());
    }
    println!("{PAGES} pages of {PAGE} entries from the middle: {}", pages.latencies());
    print("while pages are read", &load.figures().await?);

    tokio::time::sleep(SPAN).await;
    let without = print("without expiry", &load.figures().await?);
    let moment = Instant::now() + 4 * SPAN;
    fill(&clients, "/bench/expiring", EXPIRING, Some(moment)).await?;
    let expiring: Map = clients[0].map("/bench/expiring").await?;
    let written = expiring.len().await?;
    tokio::time::sleep_until(moment.into()).await;
    load.figures().await?;
    let began = Instant::now();
    while expiring.len().await? > 0 {
        ensure!(began.elapsed() < WAIT, "the entries don't expire");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let gone = began.elapsed().as_secs_f64();
    let with = print(&format!("while {written} entries expire"), &load.figures().await?);
    println!("all were gone after {gone:.2} s; p99 of writes: {:.2} times as long", with / without);
    load.stop().await;
    Ok(written == EXPIRING && with <= WANTED * without)
}

/// Prints the figures of the writers, and returns the 99th percentile in milliseconds.
fn print(when: &str, figures: &Figures) -> f64 {
    println!("writes {when}: {:.0}/s with {WRITERS} in flight, {}", figures.rate(), figures.latencies());
    figures.milliseconds(0.99)
}

/// Writes that many keys. All of them expire at `moment`, if it is given.
async fn fill(clients: &[Atomix], path: &str, keys: u64, moment: Option<Instant>) -> Result<()> {
    let mut maps: Vec<Map> = Vec::new();
    for client in clients {
        maps.push(client.map(path).await?);
    }
    let put = move |number: usize| {
        let map = maps[number % CLIENTS].clone();
        let key = number as u64;
        async move {
            let value = value("", key, &VALUE);
            match moment.map(|moment| moment.saturating_duration_since(Instant::now())) {
                None => Ok(map.put(&key, &value).await.map(drop)?),
                Some(left) => Ok(map.put_for(&key, &value, left).await.map(drop)?),
            }
        }
    };
    for_each(0..keys as usize, CLIENTS * OUTSTANDING, put).await.map(drop)
}
