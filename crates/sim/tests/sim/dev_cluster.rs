//! Tests a development cluster that runs on the test's own runtime, injecting the same faults in virtual time
//! and in real time.

use atomix::{Cluster, Error};
use tokio::time::{Instant, sleep};

use crate::SECOND;

type Result = atomix_sim::Result;

/// The example in the manual, which is a doc test, does the same with a whole hour.
#[tokio::test]
async fn an_entry_expires_on_time_in_virtual_time() -> Result {
    let atomix = atomix_sim::atomix().await;
    let codes = atomix.map::<u32, u32>("/codes").await?;
    codes.put_for(&1, &1234, 60 * SECOND).await?;
    sleep(59 * SECOND).await;
    assert_eq!(codes.get(&1).await?, Some(1234));
    sleep(5 * SECOND).await;
    assert_eq!(codes.get(&1).await?, None);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic = "needs a single-threaded runtime"]
async fn a_runtime_with_several_threads_is_refused() {
    atomix_sim::atomix().await;
}

/// Takes the leader away in each of the three ways, and brings it back.
async fn lose_leaders(mut cluster: Cluster) -> Result {
    let count = cluster.client().await?.long("/count").await?;
    for round in 0..3 {
        let old = cluster.leader().await?;
        match round {
            0 => cluster.kill(old).await?,
            1 => cluster.freeze(old)?,
            _ => cluster.isolate(old)?,
        }
        assert_ne!(cluster.leader().await?, old);
        assert_eq!(count.increment_and_get().await?, round + 1);
        if let Some(replica) = cluster.replica(old) {
            // A frozen leader notices nothing. An isolated one misses its majority, and steps down.
            replica.statuses().wait_for(|status| (status.role == "leader") == (round == 1)).await?;
            cluster.heal(old)?;
        } else {
            cluster.restart(old).await?;
        }
        let replica = cluster.replica(old).ok_or("the server runs")?;
        replica.statuses().wait_for(|status| status.role == "follower" && status.is_ready()).await?;
    }
    cluster.freeze(0)?;
    Ok(cluster.shutdown().await?)
}

#[tokio::test(start_paused = true)]
async fn servers_are_killed_frozen_and_isolated_in_virtual_time() -> Result {
    lose_leaders(Cluster::dev(3).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_are_killed_frozen_and_isolated_with_real_ports_and_files() -> Result {
    let directory = tempfile::tempdir()?;
    lose_leaders(Cluster::dev(3).data_dir(directory.path()).await?).await
}

#[tokio::test]
async fn a_killed_server_does_not_close_its_session() -> Result {
    let mut cluster = atomix_sim::cluster(3).await?;
    let lock = cluster.client().await?.lock("/lock").await?;
    let own = cluster.replica(0).ok_or("the server runs")?.atomix();
    let guard = own.lock("/lock").await?.lock().await?;
    let bus = own.bus("/bus").await?;
    bus.open("127.0.0.1:9000").await?;
    let killed = Instant::now();
    cluster.kill(0).await?;
    drop((guard, own));
    let _next = lock.lock().await?;
    assert!(killed.elapsed() > 3 * SECOND, "the lock was released before the session's timeout");
    for refused in [cluster.freeze(0), cluster.isolate(3), cluster.kill(3).await] {
        assert!(matches!(refused, Err(Error::Settings(_))), "{refused:?}");
    }
    Ok(())
}
