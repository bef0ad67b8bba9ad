//! Measures the latency of writes at a fixed rate on a cluster with a large state: with no other activity,
//! during snapshots, and while a new member catches up.
//!
//! The state consists of 4 KiB values. Each write starts at its scheduled time even if earlier ones are still
//! in flight, and its latency counts from then, including retries. Otherwise, a stall would barely show. One
//! stall of the disk decides the p99.9 of a short round, so measure for at least a minute to compare tails.
//!
//! At this rate Atomix wouldn't need a snapshot, so the benchmark triggers one on every server with the first
//! request of a backup. For etcd it uses `Maintenance.Snapshot`, which favors etcd, because only one server
//! reads its state and nothing is written. ZooKeeper has no such request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use harness::figures::Figures;
use harness::task::Result;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{sleep, timeout};

use crate::measure::machine::mib;
use crate::measure::pace::open_loop;
use crate::measure::text::figure;
use crate::peers::client::{Operator, Progress};
use crate::peers::cluster::Cluster;
use crate::peers::load::{KEYS, VALUE_BYTES, connect, fill, key, value};
use crate::peers::machine::Usage;
use crate::peers::outage::ready;

/// Time between two writes: 5,000 per second.
const PERIOD: Duration = Duration::from_micros(200);
const CONNECTIONS: usize = 8;
const WARM_UP: Duration = Duration::from_secs(1);
/// Length of the values that make the state large.
const BALLAST_BYTES: usize = 4 << 10;
/// Pause before a failed write is repeated.
const RETRY: Duration = Duration::from_millis(25);
/// Time between two questions to a new member.
const POLL: Duration = Duration::from_millis(50);
/// Reads that check the state of a new member.
const SAMPLES: usize = 5_000;
/// Longest wait for a snapshot or a new member.
pub(crate) const WAIT: Duration = Duration::from_secs(300);

/// A cluster with a large state.
pub(crate) struct Large<'a> {
    cluster: Cluster<'a>,
    state_bytes: u64,
}

/// The latencies of the writes, and a description of the measurement.
type Measured = (Figures, String);

impl<'a> Large<'a> {
    /// Adds `state_mib` of values to a cluster that has the usual keys.
    pub(crate) async fn fill<C: Operator>(mut cluster: Cluster<'a>, state_mib: usize) -> Result<Self> {
        let leader = ready::<C>(&mut cluster).await?;
        let members = cluster.addresses();
        let ballast = KEYS..KEYS + (state_mib << 20) / BALLAST_BYTES;
        fill::<C>(&members[leader..=leader], ballast, BALLAST_BYTES, 256).await?;
        // After this snapshot, the fill's log causes no further one.
        C::snapshot(&members, leader).await?;
        Ok(Large { cluster, state_bytes: (state_mib as u64) << 20 })
    }

    /// Measures the writes alone.
    pub(crate) async fn steady<C: Operator>(&mut self, length: Duration) -> Result<Measured> {
        let wait = async |_: &mut Cluster<'_>, _| {
            sleep(length).await;
            Ok((Some(0), "no snapshot".into()))
        };
        self.writes::<C>(wait).await
    }

    /// Measures the writes during snapshots, which follow each other for at least `length`.
    pub(crate) async fn snapshots<C: Operator>(&mut self, length: Duration) -> Result<Measured> {
        let state_bytes = self.state_bytes;
        let take = async |cluster: &mut Cluster<'_>, leader| {
            let end = Instant::now() + length;
            let mut count = 0;
            loop {
                let bytes = C::snapshot(&cluster.addresses(), leader).await?;
                ensure!(bytes >= state_bytes, "a snapshot has only {bytes} bytes");
                count += 1;
                if Instant::now() >= end {
                    return Ok((Some(count), format!("{count} snapshots of {:.0} MiB", mib(bytes))));
                }
            }
        };
        self.writes::<C>(take).await
    }

    /// Measures the writes from the start of a new member until it has caught up.
    pub(crate) async fn catch_up<C: Operator>(mut self) -> Result<Measured> {
        let join = async |cluster: &mut Cluster<'_>, leader: usize| {
            let leader = cluster.addresses().swap_remove(leader);
            let new = cluster.add(async |peer| C::add_learner(&leader, peer).await).await?;
            loop {
                let commit = C::progress(&leader).await?.commit;
                sleep(POLL).await;
                cluster.check()?;
                // A member may refuse connections until it has the state.
                if C::progress(&new).await.is_ok_and(|progress| progress.applied >= commit) {
                    return Ok((None, format!("the new member has applied index {commit}")));
                }
            }
        };
        let measured = self.writes::<C>(join).await?;
        let new = self.cluster.addresses().pop().ok_or("the cluster has no member")?;
        let ballast = KEYS..KEYS + self.state_bytes as usize / BALLAST_BYTES;
        let step = (ballast.len() / SAMPLES).max(1);
        let keys = Vec::from_iter(ballast.step_by(step).cycle().take(SAMPLES).map(key));
        C::check_member(&new, &keys, &value(BALLAST_BYTES)).await?;
        Ok(measured)
    }

    /// Writes at the leader while `meanwhile` runs. That gets the leader's number. It returns how many
    /// snapshots each member must have taken, if that is known, and what has happened.
    async fn writes<C: Operator>(
        &mut self,
        meanwhile: impl AsyncFnOnce(&mut Cluster<'a>, usize) -> Result<(Option<u64>, String)>,
    ) -> Result<Measured> {
        let leader = ready::<C>(&mut self.cluster).await?;
        let members = self.cluster.addresses();
        let clients = connect::<C>(&members[leader..=leader], CONNECTIONS).await?;
        let failed = Arc::new(AtomicUsize::new(0));
        let value = value(VALUE_BYTES);
        let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
        let write = || {
            let client = clients[random.random_range(0..CONNECTIONS)].clone();
            let key = key(random.random_range(0..KEYS));
            let value = value.clone();
            let failed = failed.clone();
            async move {
                while client.put(&key, &value).await.is_err() {
                    failed.fetch_add(1, Ordering::Relaxed);
                    sleep(RETRY).await;
                }
                Ok(())
            }
        };
        let before = progress::<C>(&members).await?;
        let watched = async {
            let before = Usage::now(&[])?;
            let outcome = timeout(WAIT, meanwhile(&mut self.cluster, leader)).await??;
            Ok((outcome, Usage::now(&[])?.per_operation(before, 1.0)))
        };
        let measured = open_loop(PERIOD, WARM_UP, write, watched).await;
        let (figures, ((snapshots, what), usage)) = self.cluster.check().and(measured)?;
        let after = progress::<C>(&members).await?;
        for (before, after) in before.iter().zip(&after) {
            if let (Some(before), Some(after), Some(wanted)) = (before.snapshots, after.snapshots, snapshots)
            {
                ensure!(after - before == wanted, "a member took {} snapshots, not {wanted}", after - before);
            }
        }
        let [p50, p99, most] = [0.5, 0.99, 1.0].map(|quantile| figure(figures.milliseconds(quantile)));
        let details = format!(
            "ms; p50 {p50}, p99 {p99}, most {most}; {} writes in {:.1?}; {what}; {} failed attempts, \
             {} new terms, {:.0} % idle, {:.0} MiB to disk",
            figures.count(),
            figures.time,
            failed.load(Ordering::Relaxed),
            after[leader].term - before[leader].term,
            usage.percent(usage.idle_micros),
            usage.disk_kib / 1024.0,
        );
        ensure!(C::MAY_FAIL_WRITES || failed.load(Ordering::Relaxed) == 0, "writes have failed: {details}");
        Ok((figures, details))
    }
}

async fn progress<C: Operator>(members: &[String]) -> Result<Vec<Progress>> {
    let mut all = Vec::new();
    for member in members {
        all.push(C::progress(member).await?);
    }
    Ok(all)
}
