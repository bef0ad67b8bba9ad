//! Checks that an embedded server answers its own application's linearizable reads (Q6).

use std::time::Duration;

use atomix::{Cluster, DistributedMap, Error};
use atomix_tests::ClusterExt as _;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn each_replica_reads_the_latest_write_from_its_own_copy() -> Result<(), Error> {
    let cluster = Cluster::dev(3).await?;
    let writer: DistributedMap<u8, u64> = cluster.client().await?.map("/numbers").await?;
    for server in 0..3 {
        let reader: DistributedMap<u8, u64> = cluster.running(server).atomix().map("/numbers").await?;
        sleep(Duration::from_secs(2)).await;
        let answered = || cluster.running(server).status().counters.queries_answered;
        let before = answered();
        for number in 0..50 {
            writer.put(&0, &number).await?;
            assert_eq!(reader.get(&0).await?, Some(number));
        }
        sleep(Duration::from_secs(1)).await;
        assert_eq!(answered() - before, 50, "at server {server}");
    }
    Ok(())
}
