//! Simulates network latency and a slow disk in the same way for every measured system.
//!
//! A proxy adds 1 ms in each direction, and every sync takes 2 ms longer. Syncs on different threads can
//! overlap, as they do on a network disk. The measurement fails if a write is faster than those delays allow,
//! or if a server had no delayed sync.

pub(crate) mod disk;
pub(crate) mod network;

use std::path::Path;
use std::time::Duration;

use harness::figures::Figures;
use harness::task::Result;

/// Time that no write can beat: from the client to the leader, to a follower, its sync, and both ways back.
const MIN_WRITE: Duration = network::DELAY.saturating_mul(4).saturating_add(disk::DELAY);

/// Measures what a round trip and a sync really take. Fails if a delay has no effect.
pub(crate) async fn describe(data: &Path) -> Result<String> {
    let round_trip = network::round_trip().await?;
    let sync = disk::sync_time(data)?;
    ensure!(round_trip >= 2 * network::DELAY, "a delayed round trip takes only {round_trip:?}");
    ensure!(sync >= disk::DELAY, "a delayed sync takes only {sync:?}");
    Ok(format!("a round trip takes {round_trip:.2?}, a sync {sync:.2?}"))
}

/// Fails unless the delays have reached a load of writes, and describes the evidence. The lists have each
/// member's delayed syncs.
pub(crate) fn check(writes: &Figures, before: &[usize], after: &[usize]) -> Result<String> {
    let fastest = Duration::from_secs_f64(writes.milliseconds(0.0) / 1e3);
    ensure!(fastest >= MIN_WRITE, "a write took only {fastest:?}, so it has missed a delay");
    let syncs = Vec::from_iter(after.iter().zip(before).map(|(after, before)| after - before));
    ensure!(!syncs.contains(&0), "a member had no delayed sync: {syncs:?}");
    Ok(format!("the fastest write {fastest:.2?}; delayed syncs with the warm-up: {syncs:?}"))
}
