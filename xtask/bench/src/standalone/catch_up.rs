//! `cargo xtask bench catch-up`: servers join a cluster with much state, or return to it, while clients
//! write.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use atomix::admin::{Change, ManageAction, ManageOutcome, NewMember, manage};
use atomix::{Consistency, MemberKind, Status};
use atomix_cli::cluster::{Cluster, Entry, free_addresses, until};
use harness::figures::Figures;
use harness::load::{Clients, Load, Map, VALUE, Writes, value};
use harness::server::files;
use harness::task::{Problem, Result};
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::members::member;
use crate::measure::proxy::{CLOSED, Proxy, Traffic};

/// Keys of the map.
const KEYS: u64 = 400_000;
/// Puts in flight while the map is filled.
const LOADERS: u64 = 512;
/// Minimum length of the snapshot. A shorter one would not test much.
const STATE_BYTES: u64 = 100_000_000;
/// More entries than the log keeps before a snapshot.
const TAIL: u64 = 150_000;
/// Keys that are read back from a server.
const SAMPLES: u64 = 300;
/// Length of the steady load before a server is added.
const BEFORE: Duration = Duration::from_secs(5);
/// Writers of the steady load, and time between two writes of each. A write is due every 2 ms, even if the
/// cluster is slow.
const WRITERS: u64 = 256;
const PACE: Duration = Duration::from_millis(512);
/// Parts of the snapshot after which the connection is cut, in percent.
const CUTS: [u64; 3] = [20, 45, 70];
/// Time in which a leader dials a lost server again.
const REDIAL: Duration = Duration::from_millis(600);
/// Longest wait for a server.
const WAIT: Duration = Duration::from_secs(180);
const PATH: &str = "/bench/state";

/// Measures. The new servers must get a snapshot and the right contents. Returns whether all cuts happened,
/// and no write failed.
pub(super) async fn run(cluster: &mut Cluster, executable: &Path) -> Result<bool> {
    println!("catch-up: three server processes, fsync on, {KEYS} keys with {} B each", VALUE.start);
    let (_session, map) = Clients::new(cluster.addresses(), PATH).open(None).await?;
    fill(cluster, &map, 0).await?;
    let state = snapshot_of_leader(cluster).await?;
    ensure!(state >= STATE_BYTES, "the state is {state} B in a snapshot, not {STATE_BYTES} or more");
    println!("from now on a put every {:?}", PACE / WRITERS as u32);
    let writes = Writes { pace: PACE, ..Writes::new(WRITERS, 10, VALUE) };
    let mut steady = Load::on(cluster, "/bench/steady", writes);
    report("before", &steady.measure(Duration::from_secs(1), BEFORE).await?);

    println!("\na fourth server:");
    let server = new_server(cluster).await?;
    let add = format!("add {}", cluster.addresses()[server]);
    measure(&steady, member(executable, cluster, &add)).await?;
    let directory = cluster.directory(server);
    println!("snapshot: {}, {} with the log", mb(size_of_snapshot(&directory)?), mb(size_of(&directory)?));
    check(cluster, server, 0, false).await?;
    // The next server starts from the same state of the cluster.
    let id = status(cluster, server).await?.server.ok_or("a member has no id")?;
    member(executable, cluster, &format!("remove {id}")).await?;
    cluster.kill(server).await?;
    tokio::time::sleep(Duration::from_secs(1)).await;

    println!("\nanother one, whose link from the leader is cut {} times on the way:", CUTS.len());
    let server = new_server(cluster).await?;
    let address = cluster.addresses()[server].clone();
    let hidden = free_addresses(1)?.remove(0);
    cluster.kill(server).await?;
    let proxy = Proxy::start(&address, &hidden, Duration::ZERO)?;
    start_hidden(cluster, server, &hidden)?;
    let incarnation = status(cluster, server).await?.incarnation;
    let peer_address = proxy.address.as_str().into();
    let client_address = proxy.address.as_str().into();
    let new = NewMember { incarnation, peer_address, client_address, kind: MemberKind::Learner, priority: 0 };
    let joins = async {
        receive(cluster, server, &proxy, async |cluster| add_learner(cluster, new).await).await?;
        // The server is a learner so far. `add` goes on, and gives it a vote when it has caught up.
        member(executable, cluster, &format!("add {address}")).await
    };
    measure(&steady, joins).await?;
    check(cluster, server, 0, false).await?;

    let through = status(cluster, server).await?.last_index.0;
    println!("\nthe same one, killed at index {through}, and back after a compaction, with as many cuts:");
    cluster.kill(server).await?;
    fill(cluster, &map, through + TAIL).await?;
    let returns = async {
        receive(cluster, server, &proxy, async |cluster| start_hidden(cluster, server, &hidden)).await?;
        Ok(cluster.caught_up(server, WAIT).await?)
    };
    measure(&steady, returns).await?;
    steady.stop().await;
    steady.check_at(&address).await?;
    // No client writes any more. So the server must have exactly the contents of the leader.
    check(cluster, server, through, true).await?;
    println!("\nsteady writes: {} acknowledged, {} failed", steady.acknowledged(), steady.failed());
    Ok(steady.failed() == 0 && proxy.traffic.borrow().cuts == 2 * CUTS.len())
}

/// Writes all keys, and goes on until a snapshot has all of them and is of index `least` or later. Then a new
/// server needs the snapshot.
async fn fill(cluster: &Cluster, map: &Map, least: u64) -> Result<()> {
    let begin = Instant::now();
    let next = Arc::new(AtomicU64::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let mut loaders = JoinSet::new();
    for _ in 0..LOADERS {
        let map = map.clone();
        let next = next.clone();
        let stop = stop.clone();
        loaders.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let number = next.fetch_add(1, Ordering::Relaxed);
                map.put(&key(number), &value(&key(number), number, &VALUE)).await?;
            }
            Ok::<_, Problem>(())
        });
    }
    let leader = cluster.leader(WAIT).await?;
    let all = async || (next.load(Ordering::Relaxed) >= KEYS + LOADERS).then_some(());
    until("the state to be written", WAIT, all).await?;
    let seconds = begin.elapsed().as_secs_f64();
    let full = status(cluster, leader).await?.last_index.0.max(least);
    println!("written in {seconds:.1} s: {:.0} puts/s with {LOADERS} in flight", KEYS as f64 / seconds);
    let taken = async || cluster.status(leader).await.filter(|status| status.snapshot_index.0 >= full);
    let taken = until("a snapshot of all of it", WAIT, taken).await;
    stop.store(true, Ordering::Relaxed);
    loaders.join_all().await.into_iter().collect::<Result<()>>()?;
    let (puts, Status { snapshot_index, counters, .. }) = (next.load(Ordering::Relaxed), taken?);
    println!("{puts} puts until snapshot {} held all, at index {snapshot_index}", counters.snapshots_taken);
    Ok(())
}

/// Starts a new server, and waits until it runs. It is not a member yet.
async fn new_server(cluster: &mut Cluster) -> Result<usize> {
    let server = cluster.add_server(Entry::Waits)?;
    let joiner = async || cluster.status(server).await.filter(|status| status.role == "joiner");
    until("the new server to be up", WAIT, joiner).await?;
    Ok(server)
}

/// Starts a server that listens at a hidden address. It advertises its usual address, where the proxy
/// listens. If the leader knew the hidden address, it would connect there after the first cut.
fn start_hidden(cluster: &mut Cluster, server: usize, hidden: &str) -> Result<()> {
    let advertise =
        r#"for arg; do shift; [ "$arg" = --listen ] && arg=--advertise; set -- "$@" "$arg"; done"#;
    let script = format!(r#"{advertise}; exec "$0" "$@" --listen {hidden}"#);
    Ok(cluster.start_server_under(server, &["sh", "-c", &script])?)
}

async fn add_learner(cluster: &Cluster, new: NewMember) -> Result<()> {
    let expected = status(cluster, cluster.leader(WAIT).await?).await?.configuration_index;
    let change = Change { expected, add: vec![new], ..Change::default() };
    let outcome = manage(cluster.addresses(), ManageAction::Change(change), WAIT).await?;
    ensure!(matches!(outcome, ManageOutcome::Changed(_)), "the server was not added: {outcome:?}");
    Ok(())
}

/// Prints how long a server takes to catch up, and what the writers see meanwhile.
async fn measure<T>(steady: &Load, catches_up: impl Future<Output = Result<T>>) -> Result<()> {
    steady.figures().await?;
    let begin = Instant::now();
    catches_up.await?;
    println!("caught up after {:.2?}", begin.elapsed());
    steady.figures().await.map(|figures| report("meanwhile", &figures))
}

/// Cuts the connection several times while a server receives the snapshot, and waits until it has the
/// snapshot. `begin` starts the transfer.
async fn receive(
    cluster: &mut Cluster,
    server: usize,
    proxy: &Proxy,
    begin: impl AsyncFnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let snapshot = snapshot_of_leader(cluster).await?;
    let Traffic { bytes, cuts, .. } = *proxy.traffic.borrow();
    let sent = || proxy.traffic.borrow().bytes - bytes;
    proxy.cut(&CUTS.map(|percent| snapshot / 100 * percent));
    begin(cluster).await?;
    for cut in 1..=CUTS.len() {
        timeout(WAIT, proxy.traffic.subscribe().wait_for(|traffic| traffic.cuts >= cuts + cut)).await??;
        // Until the leader has a new connection, it would send over the server's own one, past the proxy.
        cluster.signal(server, Signal::STOP)?;
        tokio::time::sleep(CLOSED + REDIAL).await;
        cluster.signal(server, Signal::CONT)?;
        println!("cut {cut}: {} sent, as much as {} % of the snapshot", mb(sent()), sent() * 100 / snapshot);
    }
    let has = async || cluster.status(server).await.filter(|status| status.counters.snapshots_installed > 0);
    until("the server to have a snapshot", WAIT, has).await?;
    let more = sent().saturating_sub(snapshot);
    println!("snapshot of {}: {} sent, so {} twice or as entries", mb(snapshot), mb(sent()), mb(more));
    ensure!(sent() < snapshot / 2 * 3, "the transfer did not resume after a cut");
    Ok(())
}

/// Prints what the writers saw.
fn report(when: &str, figures: &Figures) {
    let puts = figures.count();
    let pause = figures.longest_pause.as_millis();
    println!("writers {when}: {puts} puts, {}, longest pause {pause} ms", figures.latencies());
}

/// Checks that a server has installed a snapshot beyond index `through` since its start. The server itself
/// must have all keys, and the right values for some of them. `quiet` also compares these values with the
/// leader's.
async fn check(cluster: &Cluster, server: usize, through: u64, quiet: bool) -> Result<()> {
    cluster.caught_up(server, WAIT).await?;
    let Status { snapshot_index, applied_index, counters, .. } = status(cluster, server).await?;
    let installed = counters.snapshots_installed;
    let answered = counters.queries_answered;
    println!("snapshots installed: {installed}; snapshot at index {snapshot_index}, applied {applied_index}");
    ensure!(installed > 0 && snapshot_index.0 > through, "the server did not catch up by a snapshot");
    let address = cluster.addresses()[server].clone();
    let (atomix, leaders) = Clients::new(cluster.addresses(), PATH).open(Some(&address)).await?;
    let own = leaders.with_consistency(Consistency::Sequential);
    let keys = own.len().await?;
    ensure!(keys == KEYS, "the server has {keys} keys of {KEYS}");
    for sample in (0..SAMPLES).map(|sample| key(sample.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 16)) {
        let value = own.get(&sample).await?.unwrap_or_default();
        let right = value.first_chunk().is_some_and(|number| key(u64::from_le_bytes(*number)) == sample);
        ensure!(right, "{sample} is lost or wrong");
        ensure!(!quiet || leaders.get(&sample).await? == Some(value), "{sample} is unlike the leader's");
    }
    atomix.close().await?;
    let by_itself = status(cluster, server).await?.counters.queries_answered.saturating_sub(answered);
    println!("it has all keys, and {SAMPLES} samples are right; it answered {by_itself} reads itself");
    // Another server may answer a few reads, before the client has connected to this one.
    ensure!(by_itself >= SAMPLES / 10 * 9, "the server answered too few reads itself");
    Ok(())
}

/// Returns the length of the leader's newest snapshot.
async fn snapshot_of_leader(cluster: &Cluster) -> Result<u64> {
    Ok(size_of_snapshot(&cluster.directory(cluster.leader(WAIT).await?))?)
}

fn mb(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

async fn status(cluster: &Cluster, server: usize) -> Result<Status> {
    Ok(until("a server's status", WAIT, async || cluster.status(server).await).await?)
}

/// Returns the length of all files in a data directory.
fn size_of(directory: &Path) -> std::io::Result<u64> {
    Ok(files(directory)?.values().map(|(bytes, _)| bytes).sum())
}

/// Returns the length of the newest snapshot in a data directory.
fn size_of_snapshot(directory: &Path) -> std::io::Result<u64> {
    // The name begins with the index.
    let snapshot = files(directory)?.into_iter().rfind(|(name, _)| name.starts_with("snapshot-"));
    Ok(snapshot.map_or(0, |(_, (bytes, _))| bytes))
}

/// Returns the key of a write.
fn key(number: u64) -> String {
    format!("key-{:06}", number % KEYS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_snapshot_counts() {
        let place = tempfile::tempdir().expect("a directory");
        for (name, bytes) in [("log-1.seg", 10), ("snapshot-0a-01.snap", 9), ("snapshot-0b-01.snap", 7)] {
            std::fs::write(place.path().join(name), vec![0; bytes]).expect("written");
        }
        assert_eq!(size_of(place.path()).expect("read"), 26);
        assert_eq!(size_of_snapshot(place.path()).expect("read"), 7);
    }
}
