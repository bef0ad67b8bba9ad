//! Tests calls that wait for a rate limiter during an outage.

use std::time::Duration;

use atomix::Rate;
use atomix_sim::Result;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_timed_call_keeps_its_limit_in_an_outage_and_an_untimed_one_outlasts_it() -> Result {
    let mut cluster = atomix_sim::cluster(1).await?;
    let atomix = cluster.client_builder().connect(cluster.addresses()).await?;
    let limiter = atomix.rate_limiter("/api", Rate::per_minute(1)).await?;
    assert!(limiter.try_acquire("busy", 1).await?.is_permitted());
    assert!(!limiter.try_acquire("busy", 1).await?.is_permitted());
    let endless = tokio::spawn(limiter.acquire("busy", 1));
    sleep(SECOND).await;
    cluster.kill(0).await?;
    for pause in [SECOND, 120 * SECOND] {
        sleep(pause).await;
        for key in ["busy", "quiet"] {
            let start = Instant::now();
            assert!(!limiter.acquire_for(key, 1, SECOND / 5).await?.is_permitted());
            assert!(start.elapsed() < 2 * SECOND, "{key}");
        }
    }
    cluster.restart(0).await?;
    endless.await??;
    Ok(())
}
