//! One measurement: the runtimes, the client tasks, and the check of the applied writes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use harness::task::Result;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use crate::consensus::options::Options;

/// Limit on the wait for a leader, for the last replies, and for the followers.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of writes in one member's state machine.
pub(crate) type AppliedCounter = Arc<AtomicU64>;

/// A client's handle to the leader.
pub(crate) trait Leader: Clone + Send + 'static {
    /// Submits an empty write, and waits until the leader has applied it.
    fn write(&self) -> impl Future<Output = Result<()>> + Send;
}

/// Three running members. They stop with their runtime.
pub(crate) struct Cluster<L> {
    pub(crate) leader: L,
    pub(crate) applied: [AppliedCounter; 3],
}

/// Starts a cluster, and returns its acknowledged writes per second.
///
/// Fails unless each member ends with exactly the acknowledged number of writes.
pub(crate) fn rate<L: Leader>(
    options: &Options,
    clients: usize,
    start: impl Future<Output = Result<Cluster<L>>>,
) -> Result<f64> {
    let members = runtime(options.member_threads.get())?;
    let separate = (options.client_threads > 0).then(|| runtime(options.client_threads)).transpose()?;
    let cluster =
        members.block_on(async { timeout(OPERATION_TIMEOUT, start).await.map_err(|_| "no leader")? })?;
    separate.as_ref().unwrap_or(&members).block_on(async {
        let warm_up = write_for(&cluster.leader, clients, options.seconds / 4).await?;
        let began = Instant::now();
        let writes = write_for(&cluster.leader, clients, options.seconds).await?;
        let rate = writes as f64 / began.elapsed().as_secs_f64();
        check(&cluster.applied, warm_up + writes).await?;
        Ok(rate)
    })
}

fn runtime(threads: usize) -> Result<Runtime> {
    Ok(Builder::new_multi_thread().worker_threads(threads).enable_time().build()?)
}

/// Runs one task per client, each with one outstanding write. Returns the number of acknowledged writes.
async fn write_for(leader: &impl Leader, clients: usize, duration: Duration) -> Result<u64> {
    let stop = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..clients).map(|_| tokio::spawn(client(leader.clone(), stop.clone()))).collect();
    sleep(duration).await;
    stop.store(true, Relaxed);
    let mut writes = 0;
    for task in tasks {
        writes += timeout(OPERATION_TIMEOUT, task).await.map_err(|_| "a write got no reply")???;
    }
    Ok(writes)
}

async fn client(leader: impl Leader, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut writes = 0;
    while !stop.load(Relaxed) {
        leader.write().await?;
        writes += 1;
    }
    Ok(writes)
}

/// Waits until every member has applied the acknowledged writes.
async fn check(applied: &[AppliedCounter], acknowledged: u64) -> Result<()> {
    let began = Instant::now();
    while applied.iter().any(|count| count.load(Relaxed) != acknowledged) {
        if began.elapsed() > OPERATION_TIMEOUT {
            return Err(format!("{acknowledged} writes acknowledged, but {applied:?} applied").into());
        }
        sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}
