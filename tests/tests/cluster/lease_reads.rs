//! Tests when a lease lets the leader answer a linearizable read without contacting a majority.

use std::time::Duration;

use atomix::{Cluster, DistributedMap, Error};
use tokio::time::timeout;

type Map = DistributedMap<String, u64>;

const ELECTION: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(5));
/// Shorter than the lease. A reader without an answer for so long gets none.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a map with one value, whose leader has just lost its only follower.
async fn without_majority(lease: Duration) -> Result<(Cluster, Map), Error> {
    let builder = Cluster::dev(2)
        .configure(move |_, server| server.lease_reads(lease).election_timeout(ELECTION.0, ELECTION.1));
    let mut cluster = builder.await?;
    let map: Map = cluster.client().await?.map("/numbers").await?;
    map.put("one", &1).await?;
    assert_eq!(map.get("one").await?, Some(1));
    cluster.kill(1 - cluster.leader().await?).await?;
    Ok((cluster, map))
}

#[tokio::test(start_paused = true)]
async fn under_a_lease_a_read_needs_no_majority() -> Result<(), Error> {
    let (_cluster, map) = without_majority(ELECTION.0).await?;
    let read = timeout(TIMEOUT, map.get("one")).await;
    assert_eq!(read.expect("the lease is long enough")?, Some(1));
    let written = timeout(TIMEOUT, map.put("one", &2)).await;
    assert!(written.is_err(), "no majority, no write: {written:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn without_a_lease_a_read_needs_a_majority() -> Result<(), Error> {
    let (_cluster, map) = without_majority(Duration::ZERO).await?;
    let read = timeout(TIMEOUT, map.get("one")).await;
    assert!(read.is_err(), "{read:?}");
    Ok(())
}
