//! Checks that no limit keeps the fencing announcement out of the log. The announcement must precede a
//! cluster's first fenced write, because it enables the check of tokens against their locks.

use std::sync::Arc;
use std::time::Duration;

use atomix::{Atomix, Cluster, FenceRefusal, Fencing, Limit, MapError};
use atomix_tests::Cable;

/// Writes with the token of an earlier holder, right behind a large write. The later holder has not written,
/// so only the lock can tell that the token is out of date.
async fn check_stale_write(limit: Limit, maximum: u64) -> Result<(), Box<dyn std::error::Error>> {
    let cluster = Cluster::dev(1).configure(move |_, server| server.limit(limit, maximum)).await?;
    let cable = Cable::new(cluster.transport()).with_latency(Duration::from_millis(20));
    let builder = Atomix::builder().transport(Arc::new(cable)).host(cluster.host());
    let client = builder.waiting_bytes(0).connect(cluster.addresses()).await?;
    let lock = client.lock("/lock").await?;
    let map = client.map::<u8, Vec<u8>>("/map").await?;
    let earlier = lock.lock().await?.fencing_token();
    let _later = lock.lock().await?;

    let large = map.put(&0, &vec![0; 2_000]);
    let stale = map.fenced(&earlier).put(&1, &Vec::new()).await;
    assert!(matches!(stale, Err(MapError::Fenced(FenceRefusal::OutOfDate { .. }))), "{stale:?}");
    large.await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_stale_write_is_refused_at_the_limit_of_handles() {
    check_stale_write(Limit::Handles, 2).await.expect("the other calls succeed");
}

#[tokio::test(start_paused = true)]
async fn a_stale_write_is_refused_after_a_temporary_refusal() {
    check_stale_write(Limit::BytesInFlight, 1_000).await.expect("the other calls succeed");
}
