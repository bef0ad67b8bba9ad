//! The background tasks that run for the lifetime of the gateway.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use atomix::{Address, StatusLink, Transport};
use futures_util::FutureExt as _;
use metrics::{describe_counter, describe_gauge, gauge};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::local::View;
use super::{Result, Shared};
use crate::store::op::{Announce, Compact, Reclaim};

pub(super) const ERRORS: &str = "atomix_etcd_errors_total";
pub(super) const STALLED: &str = "atomix_etcd_stalled_replies_total";
const REVISION: &str = "atomix_etcd_revision";
const BYTES: &str = "atomix_etcd_bytes";
const QUOTA: &str = "atomix_etcd_quota_bytes";
const WATCHES: &str = "atomix_etcd_watches";

/// The interval between metric updates and other periodic checks.
const ROUND: Duration = Duration::from_secs(1);
/// A burst of writes is considered over when no write finishes for this long.
const QUIET: Duration = Duration::from_millis(1);
/// How many times automatic compaction runs per retention period, at most.
const COMPACTIONS: u32 = 10;

/// Publishes the store's size and quota among the server's gauges, so that `atomix doctor` can read them.
pub(super) struct Gauges(pub(super) Arc<SetGauge>);

type SetGauge = dyn Fn(&'static str, u64) + Send + Sync;

impl Gauges {
    fn set(&self, bytes: u64, quota: u64) {
        (self.0)("etcd_bytes", bytes);
        (self.0)("etcd_quota_bytes", quota);
    }
}

impl std::fmt::Debug for Gauges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Gauges")
    }
}

/// A route to the gateway's own server, for reading its counters.
pub(super) struct OwnServer {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) address: Address,
}

impl OwnServer {
    /// Returns whether the state has reached one of the server's quotas, or `None` if the server didn't say.
    async fn is_over_quota(&self) -> Option<bool> {
        let asking = async { StatusLink::open(&*self.transport, &self.address).await?.counters().await };
        let counters = timeout(ROUND, asking).await.ok()?.ok()?;
        let get = |name: &str| counters.iter().find(|(known, _)| known == name).map_or(0, |it| it.1);
        let is_reached = |used, quota| (1..=get(used)).contains(&get(quota));
        Some(
            is_reached("state_bytes", "state_quota_bytes")
                || is_reached("state_memory_bytes", "state_memory_quota_bytes"),
        )
    }
}

impl std::fmt::Debug for OwnServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnServer")
    }
}

pub(super) fn start(
    shared: &Arc<Shared>,
    url: String,
    retention: Option<Duration>,
    gauges: Gauges,
    server: OwnServer,
) -> JoinSet<()> {
    describe_counter!(
        ERRORS,
        "Requests from etcd clients that were rejected or failed. The `code` label is the gRPC status code."
    );
    describe_counter!(
        STALLED,
        "Large responses that were dropped because the client didn't read them in time."
    );
    describe_gauge!(REVISION, "Current revision of the etcd key space on this server.");
    describe_gauge!(BYTES, "Memory used by etcd keys, their history and leases, in bytes.");
    describe_gauge!(
        QUOTA,
        "Size limit of the etcd key space, in bytes. Puts are rejected once it is \
        exceeded."
    );
    describe_gauge!(WATCHES, "Watches that etcd clients have open on this server.");
    let mut tasks = JoinSet::new();
    tasks.spawn(follow_status(shared.clone()));
    tasks.spawn(feed_watches(shared.clone()));
    tasks.spawn(propagate_commits(shared.clone()));
    tasks.spawn(announce(shared.clone(), url));
    tasks.spawn(observe(shared.clone(), gauges));
    tasks.spawn(reclaim(shared.clone(), server));
    if let Some(retention) = retention {
        tasks.spawn(compact(shared.clone(), retention));
    }
    tasks
}

async fn follow_status(shared: Arc<Shared>) {
    shared.cluster.follow(&shared.local).await;
}

async fn feed_watches(shared: Arc<Shared>) {
    shared.hub.follow(&shared.local).await;
}

/// Sends a linearizable read after each burst of writes, so that watches on followers see the writes
/// promptly.
///
/// A follower learns that an entry is committed from the leader's next message. After the last write of a
/// burst, that would normally be the next heartbeat. The read makes the leader contact its followers
/// immediately.
async fn propagate_commits(shared: Arc<Shared>) {
    loop {
        shared.written.notified().await;
        sleep(QUIET).await;
        while shared.written.notified().now_or_never().is_some() {
            sleep(QUIET).await;
        }
        // Use a short timeout. A linearizable read also waits for this server to catch up, and that wait must
        // not delay the read after the next burst of writes.
        _ = timeout(ROUND / 20, shared.callers.own.latest()).await;
    }
}

/// Keeps this gateway's URL up to date in the store, for the member list. This also creates the store, which
/// read-only callers can't do.
async fn announce(shared: Arc<Shared>, url: String) {
    let mut failures = 0_u64;
    loop {
        match announce_once(&shared, &url).await {
            Ok(()) => failures = 0,
            Err(error) => {
                failures += 1;
                if failures % 60 == 3 && shared.cluster.leaderless_for().is_none() {
                    warn!("can't open the etcd key space: {}", error.message());
                }
            }
        }
        sleep(ROUND).await;
    }
}

async fn announce_once(shared: &Shared, url: &str) -> Result<()> {
    let gateways = shared.local.current_view().await?.gateways.clone();
    let status = shared.cluster.statuses.borrow().clone();
    let Some(server) = status.server.map(|server| server.0) else { return Ok(()) };
    if gateways.get(&server).is_none_or(|known| known != url) {
        let members = status.members.iter().map(|member| member.id.0).collect();
        shared.callers.own.command(&Announce { server, url: url.into(), members }).await?;
        shared.written.notify_one();
    }
    Ok(())
}

/// Periodically publishes the metrics, warns when the store exceeds its quota, and closes idle callers.
async fn observe(shared: Arc<Shared>, gauges: Gauges) {
    let mut was_full = false;
    while let Ok(view) = shared.local.reach(atomix::Index::ZERO).await {
        let is_full = view.check_quota(shared.quota()).is_err();
        if is_full && !was_full {
            let remedy = "raise `--etcd-quota`, or free up space by compacting the history or deleting \
                keys you no longer need";
            warn!(
                bytes = view.bytes(),
                quota = shared.quota(),
                "the etcd key space has reached its quota, so puts are rejected: {remedy}"
            );
        } else if was_full && !is_full {
            info!("the etcd key space is back under its quota");
        }
        was_full = is_full;
        gauges.set(view.bytes(), shared.quota());
        publish(&shared, view);
        shared.callers.close_idle();
        sleep(ROUND).await;
    }
}

fn publish(shared: &Shared, view: View) {
    gauge!(REVISION).set(view.revision as f64);
    gauge!(BYTES).set(view.bytes() as f64);
    gauge!(QUOTA).set(shared.quota() as f64);
    gauge!(WATCHES).set(shared.hub.watches() as f64);
}

/// Periodically compacts the history up to the revision that the store had `retention` ago.
///
/// Several gateways can safely do this at the same time, because the store rejects a revision that is already
/// compacted.
async fn compact(shared: Arc<Shared>, retention: Duration) {
    let mut samples = VecDeque::new();
    let mut resource = None;
    loop {
        if let Ok(view) = shared.local.current_view().await {
            if std::mem::replace(&mut resource, view.resource()) != resource {
                samples.clear();
            }
            samples.push_back((Instant::now(), view.revision));
            let old = samples.iter().take_while(|(at, _)| at.elapsed() >= retention).count();
            let goal = samples.drain(..old).next_back().filter(|(_, revision)| *revision > view.compacted);
            drop(view);
            if let Some((_, revision)) = goal {
                // Ignore failures, because the next compaction covers this revision too.
                _ = shared.callers.own.command(&Compact { revision, quota: shared.quota() }).await;
            }
        }
        sleep((retention / COMPACTIONS).max(ROUND / 10)).await;
    }
}

/// Covers the stores that become full after their last compaction, or that take long to prune.
async fn reclaim(shared: Arc<Shared>, server: OwnServer) {
    while let Ok(view) = shared.local.reach(atomix::Index::ZERO).await {
        // The cluster may be rejecting only native clients, so don't wait for an etcd command to fail.
        let is_disk_full = shared.cluster.statuses.borrow().full;
        if view.can_reclaim() && (is_disk_full || server.is_over_quota().await == Some(true)) {
            shared.local.lacked_space.store(true, Ordering::Relaxed);
        }
        reclaim_if_full(&shared, view).await;
        sleep(ROUND).await;
    }
}

/// Frees the values that the compacted revision deleted or replaced, if the store or the cluster is full.
///
/// The store normally keeps them until a later revision is compacted. But a full store may never get a later
/// revision, because it rejects puts and may have no keys left to delete.
pub(super) async fn reclaim_if_full(shared: &Shared, view: View) {
    let is_cluster_full = shared.local.lacked_space.swap(false, Ordering::Relaxed);
    let is_needed = (is_cluster_full || view.check_quota(shared.quota()).is_err()) && view.can_reclaim();
    let revision = view.compacted;
    drop(view);
    // Ignore failures, such as an unfinished upgrade, because `reclaim` tries again.
    if is_needed && shared.callers.own.command(&Reclaim { revision }).await.is_ok() {
        shared.written.notify_one();
    }
}
