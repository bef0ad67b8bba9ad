//! Tests maps, sets, multimaps and variables with hot keys, TTLs and expiry, and resources that are only ever
//! read.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix::collections::Ttl;
use atomix::{Atomix, MapChange, MapError};
use atomix_sim::Result;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn raise(count: Option<u32>) -> Option<u32> {
    Some(count.unwrap_or(0) + 1)
}

/// Lets each client raise a key and a value in this many tasks, three times each. Returns the most attempts
/// of one update.
async fn most_attempts(clients: &[Atomix], tasks: u32) -> Result<u32> {
    let most = Arc::new(AtomicU32::new(0));
    let mut running = JoinSet::new();
    for client in clients {
        for _ in 0..tasks {
            let map = client.map::<u8, u32>("/map").await?;
            let value = client.value::<u32>("/value").await?;
            let most = most.clone();
            running.spawn(async move {
                let counted = || {
                    let mut attempts = 0;
                    let most = &most;
                    move |count| {
                        attempts += 1;
                        most.fetch_max(attempts, Relaxed);
                        raise(count)
                    }
                };
                for _ in 0..3 {
                    map.update(&0, counted()).await.expect("it succeeds");
                    value.update(counted()).await.expect("it succeeds");
                }
            });
        }
    }
    let updates = Some(3 * u32::try_from(running.len())?);
    running.join_all().await;
    assert_eq!(clients[0].map::<u8, u32>("/map").await?.get(&0).await?, updates);
    assert_eq!(clients[0].value::<u32>("/value").await?.get().await?, updates);
    Ok(most.load(Relaxed))
}

async fn clients(cluster: &atomix::Cluster, number: usize) -> Result<Vec<Atomix>> {
    let mut clients = Vec::new();
    for _ in 0..number {
        clients.push(cluster.client().await?);
    }
    Ok(clients)
}

#[tokio::test]
async fn an_update_among_many_clients_needs_few_attempts() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let most = most_attempts(&clients(&cluster, 30).await?, 1).await?;
    assert!(most <= 3, "{most} attempts");
    Ok(())
}

#[tokio::test]
async fn updates_of_many_tasks_in_one_client_need_one_attempt() -> Result {
    assert_eq!(most_attempts(&[atomix_sim::atomix().await], 50).await?, 1);
    Ok(())
}

/// One user floods two instances, which count the calls with `update` and admit the first 100. Each instance
/// has many calls in progress, and must neither waste many attempts nor hide a count from the watches.
#[tokio::test]
async fn a_flood_of_updates_needs_few_attempts_and_watches_see_them_all() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let instances = clients(&cluster, 2).await?;
    let mut counts = instances[0].map::<u8, u32>("/calls").await?.watch().await?;
    let mut totals = instances[0].value::<u32>("/total").await?.watch().await?;
    let (mut callers, attempts) = (JoinSet::new(), Arc::new(AtomicU32::new(0)));
    for instance in &instances {
        let calls = instance.map::<u8, u32>("/calls").await?.with_ttl(600 * SECOND).keeping_ttl();
        let total = instance.value::<u32>("/total").await?;
        for (calls, total) in vec![(calls, total); 100] {
            let attempts = attempts.clone();
            callers.spawn(async move {
                let raise = |count| {
                    attempts.fetch_add(1, Relaxed);
                    raise(count)
                };
                let mut results = Vec::new();
                for _ in 0..5 {
                    results
                        .push((calls.update(&0, raise).await.unwrap(), total.update(raise).await.unwrap()));
                }
                results
            });
        }
    }
    let (of_map, of_value): (Vec<_>, Vec<_>) = callers.join_all().await.into_iter().flatten().unzip();
    for mut results in [of_map, of_value] {
        results.sort();
        assert_eq!(results, Vec::from_iter((1..=1_000).map(Some)), "each call gets a count of its own");
    }
    assert!(attempts.load(Relaxed) <= 3 * 2_000, "{attempts:?} attempts");
    assert_eq!(totals.next().await?, None);
    let mut last = None;
    for count in 1..=1_000 {
        let (MapChange::Added { entry, .. } | MapChange::Updated { new: entry, .. }) = counts.next().await?
        else {
            panic!("the count was removed");
        };
        assert_eq!((entry.value, totals.next().await?), (count, Some(count)));
        assert!(last.replace(entry.version) < Some(entry.version), "each write has its own version");
    }
    Ok(())
}

#[tokio::test]
async fn updates_that_are_submitted_together_all_have_an_unknown_outcome() -> Result {
    let mut cluster = atomix_sim::cluster(1).await?;
    let map = cluster.client().await?.map::<u8, u32>("/map").await?;
    let runs = AtomicU32::new(0);
    let counted = |count| {
        runs.fetch_add(1, Relaxed);
        raise(count)
    };
    let freezing = |count| {
        cluster.freeze(0).expect("the server runs");
        counted(count)
    };
    let (first, second, third) =
        tokio::join!(map.update(&0, counted), map.update(&0, counted), map.update(&0, freezing));
    assert!([first, second, third].iter().all(|result| result.as_ref().is_err_and(MapError::is_unknown)));
    assert_eq!(runs.load(Relaxed), 3, "no change may be applied twice");
    Ok(())
}

#[tokio::test]
async fn a_slow_update_does_not_starve_beside_a_quick_one() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let slow = cluster.client().await?.map::<u8, u32>("/map").await?;
    let quick = cluster.client().await?.map::<u8, u32>("/map").await?;
    let _quick = tokio::spawn(async move {
        while quick.update(&0, raise).await.is_ok() {
            sleep(Duration::from_millis(100)).await;
        }
    });
    // Each step of the slow update takes 400 ms, so it also outlasts its first reservations.
    let mut update = pin!(slow.update(&0, raise));
    for _ in 0..30 {
        if let Poll::Ready(updated) = update.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return Ok(updated.map(drop)?);
        }
        sleep(Duration::from_millis(400)).await;
    }
    panic!("the slow update has starved");
}

#[tokio::test]
async fn cancelled_updates_delay_no_other() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let mut running = JoinSet::new();
    for client in clients(&cluster, 10).await? {
        let map = client.map::<u8, u32>("/map").await?;
        running.spawn(async move { while map.update(&0, raise).await.is_ok() {} });
    }
    let map = cluster.client().await?.map::<u8, u32>("/map").await?;
    while map.get(&0).await? < Some(20) {}
    running.shutdown().await;
    timeout(Duration::from_millis(400), map.update(&0, raise)).await??;
    Ok(())
}

#[tokio::test]
async fn waiting_updates_end_together_in_an_outage() -> Result {
    let mut cluster = atomix_sim::cluster(1).await?;
    let map = cluster.client().await?.map::<u8, u32>("/map").await?;
    cluster.freeze(0)?;
    let begin = Instant::now();
    assert!(map.get(&0).await.is_err());
    let limit = begin.elapsed();
    let mut running = JoinSet::new();
    for map in vec![map; 100] {
        running.spawn(async move { map.update(&0, raise).await.unwrap_err() });
    }
    let errors = timeout(limit + 5 * SECOND, running.join_all()).await?;
    assert!(errors.iter().all(MapError::is_not_done));
    Ok(())
}

/// Lets entries of this size expire at once. Their watch must get every removal.
async fn expire_at_once(entries: u32, bytes: usize) -> Result<u64> {
    let cluster = atomix_sim::cluster(1).await?;
    let map = cluster.client().await?.map::<u32, String>("/cache").await?;
    let due = Instant::now() + 5 * SECOND;
    let value = "x".repeat(bytes);
    let writes: Vec<_> = (0..entries).map(|key| map.put_for(&key, &value, due - Instant::now())).collect();
    for write in writes {
        write.await?;
    }
    let mut changes = map.watch().await?;
    let reader = cluster.client().await?.map::<u32, String>("/cache").await?;
    assert!(matches!(changes.next().await?, MapChange::Removed { .. }));
    let removals = tokio::spawn(async move {
        for _ in 1..entries {
            assert!(matches!(changes.next().await, Ok(MapChange::Removed { .. })));
        }
    });
    // Each write takes one round of the log.
    let mut rounds = 0;
    while !removals.is_finished() {
        reader.remove(&u32::MAX).await?;
        rounds += 1;
    }
    removals.await?;
    Ok(rounds)
}

#[tokio::test]
async fn many_entries_expire_in_few_rounds() -> Result {
    let rounds = expire_at_once(1_000, 1).await?;
    assert!(rounds < 20, "{rounds} rounds");
    Ok(())
}

#[tokio::test]
async fn large_entries_that_expire_at_once_end_no_watch() -> Result {
    expire_at_once(400, 64 << 10).await.map(drop)
}

#[tokio::test]
async fn a_rate_limiter_has_fixed_windows() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map = atomix.map::<u8, u32>("/limits").await?.with_ttl(SECOND).keeping_ttl();
    let value = atomix.value::<u32>("/limit").await?.keeping_ttl().with_ttl(SECOND);
    let mut counts = Vec::new();
    for _ in 0..6 {
        counts.push((map.update(&0, raise).await?, value.update(raise).await?));
        sleep(Duration::from_millis(400)).await;
    }
    assert_eq!(counts, [1, 2, 3, 1, 2, 3].map(|count| (Some(count), Some(count))));
    Ok(())
}

#[tokio::test]
async fn heartbeats_keep_a_member_and_their_end_removes_it() -> Result {
    let atomix = atomix_sim::atomix().await;
    let set = atomix.set::<u8>("/online").await?;
    let multimap = atomix.multimap::<u8, u8>("/services").await?;
    for beat in 0..10 {
        let is_new = (set.add_for(&0, SECOND).await?, multimap.put_for(&0, &0, SECOND).await?);
        assert_eq!(is_new, (beat == 0, beat == 0));
        sleep(Duration::from_millis(300)).await;
    }
    sleep(SECOND).await;
    assert_eq!((set.ttl(&0).await?, multimap.ttl(&0, &0).await?), (Ttl::Absent, Ttl::Absent));
    Ok(())
}

#[tokio::test]
async fn a_time_to_live_shrinks_in_an_idle_cluster() -> Result {
    let value = atomix_sim::atomix().await.value::<u8>("/code").await?;
    value.set_for(&0, 50 * SECOND).await?;
    sleep(40 * SECOND).await;
    let left = value.ttl().await?.remaining();
    assert!(Some(9 * SECOND) < left && left < Some(11 * SECOND), "{left:?}");
    Ok(())
}

#[tokio::test]
async fn only_resources_that_were_written_stay() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, other) = (cluster.client().await?, cluster.client().await?);
    atomix.map::<u8, u8>("/read/map").await?.remove(&0).await?;
    drop(atomix.set::<u8>("/read/set").await?.view().await?);
    atomix.multimap::<u8, u8>("/read/multimap").await?.get(&0).await?;
    atomix.value::<u8>("/read/value").await?.ttl().await?;
    drop(atomix.long("/read/long").await?.watch().await?);
    let _open_until_the_close = atomix.value::<u8>("/read/open").await?;
    let shared = (atomix.map::<u8, u8>("/shared").await?, other.map::<u8, u8>("/shared").await?);
    let emptied = atomix.set::<u8>("/emptied").await?;
    emptied.add(&0).await?;
    emptied.clear().await?;
    atomix.long("/zero").await?.set(0).await?;
    atomix.close().await?;
    assert_eq!(shared.1.get(&0).await, Ok::<_, MapError>(None));
    let paths: Vec<_> = other.keys("/").await?.into_iter().map(|listed| listed.path).collect();
    assert_eq!(paths, ["/emptied", "/shared", "/zero"]);
    Ok(())
}

#[test]
fn updates_that_wait_for_their_turn_end_in_an_outage() {
    atomix_programs::simulate(&[], 1, |world| {
        world.cluster(1);
        let ended = std::rc::Rc::new(std::cell::Cell::new(0));
        let shared = ended.clone();
        world.processes(["a", "b", "c", "d"], async move |process| {
            let map = process.atomix().await?.map::<u8, u32>("/map").await?;
            while map.update(&0, raise).await.is_ok() {}
            shared.set(shared.get() + 1);
            Ok(())
        });
        world.run_for(SECOND / test_sizes::per_seed(4, 2));
        atomix_programs::coarse_if_small(world);
        world.inject("server-1", atomix_sim::Fault::Pause, 200 * SECOND);
        world.run_until(100 * SECOND, || ended.get() == 4);
    });
}
