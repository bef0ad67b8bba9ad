//! `cargo xtask bench failover`: measures how long writes pause when the leader is killed or frozen.

use std::time::{Duration, Instant};

use atomix_cli::cluster::Cluster;
use atomix_protocol::limits::{ELECTION_TIMEOUT, HEARTBEAT, SESSION_TIMEOUT};
use harness::load::{Clients, Load, Map, VALUE, WAIT, Writes};
use harness::task::{Context as _, Result};
use rustix::process::Signal;

use crate::measure::rounds::median;

/// Leaders that fail in each row.
const TRIALS: usize = 7;
const WRITERS: u64 = 16;
/// Writes between two trials.
const ON: u64 = 500;

/// Measures. Returns whether the median after a kill is below half of the minimum election timeout, and no
/// write failed.
pub(super) async fn run(cluster: &mut Cluster) -> Result<bool> {
    println!("failover: {WRITERS} writers of {} B, and the default times", VALUE.start);
    println!("heartbeat {HEARTBEAT:?}, election {ELECTION_TIMEOUT:?}, session {SESSION_TIMEOUT:?}");
    let clients = Clients::new(cluster.addresses(), "/bench/failover");
    let (_session, map) = clients.open(None).await?;
    let mut load = Load::start(clients, Writes::new(WRITERS, 1, VALUE));
    // A restarted server gives no vote for the shortest election timeout. Only the last row kills a leader
    // within that time.
    let rest = ELECTION_TIMEOUT.0;
    let after_kill = trials("SIGKILL", cluster, &map, &load, Signal::KILL, rest).await?;
    trials("SIGSTOP", cluster, &map, &load, Signal::STOP, rest).await?;
    trials("SIGKILL right after a restart", cluster, &map, &load, Signal::KILL, Duration::ZERO).await?;
    load.stop().await;
    println!("write load meanwhile: {} acknowledged, {} failed", load.acknowledged(), load.failed());
    let bound = ELECTION_TIMEOUT.0.as_secs_f64() * 1e3 / 2.0;
    println!("the median after SIGKILL must be below {bound:.0} ms, half of the minimum election timeout");
    Ok(after_kill < bound && load.failed() == 0)
}

/// Sends signals to leaders, each `rest` after the last one has caught up. Returns the median time until the
/// next acknowledged write in milliseconds.
async fn trials(
    name: &str,
    cluster: &mut Cluster,
    map: &Map,
    load: &Load,
    signal: Signal,
    rest: Duration,
) -> Result<f64> {
    let mut times = Vec::new();
    for trial in 0..TRIALS {
        tokio::time::sleep(rest).await;
        load.progress(ON).await?;
        let victim = cluster.leader(WAIT).await?;
        let begin = Instant::now();
        cluster.signal(victim, signal)?;
        // This write begins after the signal, so its acknowledgement proves that there is a new leader.
        let put = tokio::time::timeout(WAIT, map.put(&format!("probe-{trial}"), &vec![0; 256])).await;
        put.context("no write was acknowledged")??;
        times.push(begin.elapsed().as_secs_f64() * 1e3);
        if signal == Signal::STOP {
            cluster.signal(victim, Signal::CONT)?;
        } else {
            cluster.kill(victim).await?;
            cluster.start_server(victim)?;
        }
        cluster.caught_up(victim, WAIT).await?;
    }
    println!("{name}: median {:.0} ms to the next acknowledged write, of {times:.0?}", median(&times));
    Ok(median(&times))
}
