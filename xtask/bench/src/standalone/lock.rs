//! `cargo xtask bench lock`: measures how quickly a contended lock passes from one client to the next.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use atomix::{Atomix, DistributedLock};
use atomix_cli::cluster::Cluster;
use harness::figures::Figures;
use harness::load::WAIT;
use harness::task::Result;
use tokio::task::JoinSet;

use crate::measure::machine::cpu_micros;

/// Contenders, each with a session of its own.
const CONTENDERS: u64 = 8;
/// Cycles of each contender before the measurement, and in it.
const WARM_UP: u64 = 200;
const CYCLES: u64 = 1_500;

/// What the contenders share.
#[derive(Default)]
struct Shared {
    /// A contender holds the lock.
    held: AtomicBool,
    /// Number of times that two contenders held the lock at once.
    overlaps: AtomicU64,
    /// Greatest fencing token so far, and number of later tokens that were not greater.
    token: AtomicU64,
    disorder: AtomicU64,
}

/// Measures. Returns whether no two contenders held the lock at once, tokens ascended, and each hand-over
/// took exactly one commit.
pub(super) async fn run(cluster: &Cluster) -> Result<bool> {
    println!("lock: three server processes, fsync on, {CONTENDERS} sessions, {CYCLES} cycles of each");
    let leader = cluster.leader(WAIT).await?;
    let shared = Arc::new(Shared::default());
    let mut contenders = Vec::new();
    for _ in 0..CONTENDERS {
        let session = Atomix::connect(cluster.addresses()).await?;
        contenders.push((session.lock("/bench/lock").await?, session));
    }
    let round = async |cycles| {
        let tasks = contenders.iter().map(|(lock, _)| contend(lock.clone(), cycles, shared.clone()));
        JoinSet::from_iter(tasks).join_all().await.into_iter().collect::<Result<Vec<Figures>>>()
    };
    let status = async || cluster.status(leader).await.ok_or("the leader does not answer");
    round(WARM_UP).await?;
    let before = status().await?.commit_index;
    let servers = cpu_micros(&cluster.pids())?;
    let mut waits = Figures::default();
    for of_one in round(CYCLES).await?.iter() {
        waits.merge(of_one);
    }
    let waits = waits.take();
    let cycles = CONTENDERS * CYCLES;
    let cpu = (cpu_micros(&cluster.pids())? - servers) / cycles as f64;
    let entries = status().await?.commit_index.since(before);
    // Each cycle has one entry that joins the queue. The other entries have handed the lock on.
    let per_hand_over = entries.saturating_sub(cycles) as f64 / cycles as f64;
    println!("{:.0} cycles/s; from asking to having: {}", waits.rate(), waits.latencies());
    println!("{cpu:.0} CPU us of the servers a cycle");
    println!("{entries} entries committed in {cycles} cycles: {per_hand_over:.3} commits per hand-over");
    let [overlaps, disorder] = [&shared.overlaps, &shared.disorder].map(|count| count.load(Ordering::SeqCst));
    println!("held by two at once: {overlaps}; tokens out of order: {disorder}");
    Ok(overlaps == 0 && disorder == 0 && entries == 2 * cycles)
}

async fn contend(lock: DistributedLock, cycles: u64, shared: Arc<Shared>) -> Result<Figures> {
    let mut waits = Figures::default();
    for _ in 0..cycles {
        let begin = Instant::now();
        let guard = lock.lock().await?;
        waits.add(begin, Instant::now());
        let token = u64::from(guard.token());
        shared.overlaps.fetch_add(u64::from(shared.held.swap(true, Ordering::SeqCst)), Ordering::SeqCst);
        let earlier = shared.token.fetch_max(token, Ordering::SeqCst);
        shared.disorder.fetch_add(u64::from(earlier >= token), Ordering::SeqCst);
        shared.held.store(false, Ordering::SeqCst);
        guard.unlock().await?;
    }
    Ok(waits)
}
