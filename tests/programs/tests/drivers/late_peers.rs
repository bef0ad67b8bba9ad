//! Checks that the first calls through an embedded server wait for as long as that server can still become
//! ready, and no longer.

use std::cell::Cell;
use std::future::pending;
use std::rc::Rc;

use atomix::Error;
use atomix::admin::{Change, ManageAction, manage_over};
use atomix_sim::Fault;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{SECOND, script};

#[test]
fn the_first_instance_waits_for_its_peers_at_each_start() {
    script(|world| {
        let served = Rc::new(Cell::new(0));
        let count = served.clone();
        world.coarse_timers();
        let delay = world.random(12..test_sizes::per_seed(14, 90)) as u32 * SECOND;
        world.instances(3, async move |process| {
            if !process.name().ends_with('1') {
                sleep(delay).await;
            }
            let replica = process.replica().start(process.seeds()).await?;
            let atomix = replica.atomix();
            let (builder, servers) = replica.client_builder();
            let opened = tokio::try_join!(atomix.long("/a"), atomix.lock("/b"), builder.connect(servers));
            assert_eq!(opened.err(), None);
            count.set(count.get() + 1);
            pending().await
        });
        world.run_until(delay + 10 * SECOND, || served.get() == 3);
        // Now the first server knows its cluster, and lacks only a majority.
        for instance in world.instance_names() {
            world.inject(&instance, Fault::Crash, SECOND);
        }
        world.run_until(delay + 20 * SECOND, || served.get() == 6);
    });
}

#[test]
fn a_timeout_or_the_end_of_the_server_ends_the_wait() {
    script(|world| {
        let has_ended = Rc::new(Cell::new(false));
        let end = has_ended.clone();
        world.instances(3, async move |process| {
            if !process.name().ends_with('1') {
                return pending().await;
            }
            let replica = process.replica().start(process.seeds()).await?;
            let open = |atomix: atomix::Atomix| async move { atomix.long("/a").await };
            let mut calls: JoinSet<_> = (0..20).map(|_| open(replica.atomix())).collect();
            // Ten seconds are also the default.
            for limit in [SECOND, 10 * SECOND] {
                let (builder, servers) = replica.client_builder();
                let connected =
                    timeout(limit + SECOND, builder.connect_timeout(limit).connect(servers)).await?;
                assert!(matches!(connected, Err(Error::Unreachable { .. })));
            }
            assert!(calls.try_join_next().is_none());
            replica.shutdown().await?;
            for opened in timeout(SECOND, calls.join_all()).await? {
                assert!(
                    opened.is_err_and(|error| error.is_not_done() && error.to_string().contains("has ended"))
                );
            }
            end.set(true);
            pending().await
        });
        world.run_until(60 * SECOND, || has_ended.get());
    });
}

#[tokio::test]
async fn a_removed_server_ends_the_wait() -> atomix_sim::Result {
    let mut cluster = atomix_sim::cluster(2).await?;
    let leader = cluster.leader().await?;
    let follower = cluster.replica(1 - leader).ok_or("the follower runs")?;
    let (builder, servers) = follower.client_builder();
    let status = follower.status();
    let removal = Change {
        expected: status.configuration_index,
        remove: Vec::from_iter(status.server),
        ..Change::default()
    };
    manage_over(cluster.transport(), cluster.addresses(), ManageAction::Change(removal), 10 * SECOND).await?;
    timeout(30 * SECOND, follower.statuses().wait_for(|status| status.role == "removed")).await??;
    cluster.kill(leader).await?;
    let connected = timeout(11 * SECOND, builder.connect(servers)).await?;
    assert!(matches!(connected, Err(Error::Unreachable { .. })));
    Ok(())
}
