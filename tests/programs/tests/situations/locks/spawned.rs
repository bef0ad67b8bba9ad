//! Tests the handles that work under a guard clones, as it does for the tasks that it spawns.

use std::future::pending;
use std::time::Duration;

use atomix::queue::Attempt;
use atomix::shards::{Layout, Shard};
use atomix::{Atomix, DistributedMap, Error, Loss, QueueSettings, Revocation, Transaction};
use atomix_sim::Result;
use tokio::sync::mpsc;
use tokio::time::sleep;

type Numbers = DistributedMap<u8, u8>;

/// Has `operator` end the session of `atomix`.
async fn end_session(atomix: &Atomix, operator: &Atomix) -> Result {
    let ending = operator.end_session(atomix.session().await?.id()).await?;
    Ok(ending.expect("the session is open").completed().await?)
}

async fn until_writable(map: &Numbers) {
    while map.put(&0, &0).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
}

#[track_caller]
fn assert_names_guard<T, E: Into<Error>>(result: std::result::Result<T, E>, path: &str) {
    let error: Error = result.err().unwrap_or_else(|| panic!("a write outlives {path}")).into();
    let names_guard = error.to_string().contains(&format!("the guard for {path:?}, acquired at {}", file!()));
    assert!(error.is_not_done() && names_guard, "{error}");
}

#[tokio::test]
async fn l2_a_handle_cloned_under_any_guard_cannot_write_after_its_loss() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, operator) = (cluster.client().await?, cluster.client().await?);
    let map: Numbers = atomix.map("/map").await?;
    let queue = atomix.queue::<u8>("/queue").await?;
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    queue.push(&1).await?;
    tasks.submit(&1).await?;
    let guards = (
        atomix.lock("/lock").await?.lock().await?,
        atomix.read_write_lock("/readers").await?.read().await?,
        atomix.semaphore("/permits", 1).await?.acquire(1).await?,
        atomix.election("/leader").await?.on_election().await?.next().await?,
        queue.take().await?,
        tasks.take().await?,
    );
    let clone = || async { map.clone() };
    let clones = [
        ("/lock", guards.0.run(clone()).await?),
        ("/readers", guards.1.run(clone()).await?),
        ("/permits", guards.2.run(clone()).await?),
        ("/leader", guards.3.run(clone()).await?),
        ("/queue", guards.4.run(clone()).await?),
        ("/tasks", guards.5.run(clone()).await?),
    ];
    for (_, clone) in &clones {
        clone.put(&1, &1).await?;
    }
    end_session(&atomix, &operator).await?;
    drop(guards);
    until_writable(&map).await;
    for (path, clone) in clones {
        let error = clone.put(&1, &2).await.expect_err("the guard was lost").to_string();
        assert!(error.contains(&format!("the guard for {path:?}")), "{error}");
        assert_eq!(clone.get(&1).await?, Some(1));
    }
    Ok(())
}

#[tokio::test]
async fn a_handle_cloned_by_a_handler_cannot_write_after_its_loss() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, operator) = (cluster.client().await?, cluster.client().await?);
    let map: Numbers = atomix.map("/map").await?;
    let (sender, mut clones) = mpsc::unbounded_channel();
    let (own, sent) = (map.clone(), sender.clone());
    let send = move |path| drop(sent.send((path, own.clone())));
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    tasks.submit(&1).await?;
    let report = send.clone();
    tokio::spawn(tasks.worker().run_spawned(async move |_, _: Attempt| {
        report("/tasks");
        pending().await
    }));
    for path in ["/dropped", "/kept"] {
        let member = atomix.shards::<()>(path, Layout::Count(1)).await?.member("one", &());
        let member = if path == "/kept" { member.never_drop_handlers() } else { member };
        let report = send.clone();
        tokio::spawn(member.run_spawned(async move |shard: Shard| {
            report(path);
            shard.stopping().await;
            Ok(())
        }));
    }
    let mut lost = Vec::new();
    while lost.len() < 3 {
        lost.extend(clones.recv().await);
    }
    end_session(&atomix, &operator).await?;
    until_writable(&map).await;
    for (path, clone) in lost {
        assert_names_guard(clone.put(&1, &1).await, path);
        // The handler's next run has a new guard.
        clones.recv().await.expect("the handlers run again").1.put(&1, &1).await?;
    }
    Ok(())
}

#[tokio::test]
async fn no_kind_of_write_outlives_a_revoked_guard() -> Result {
    let atomix = atomix_sim::atomix().await;
    let (map, long): (Numbers, _) = (atomix.map("/map").await?, atomix.long("/long").await?);
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    let topic = atomix.topic::<u8>("/topic").await?;
    let guard = atomix.lock("/lock").await?.lock().await?;
    let inner = atomix.lock("/inner").await?.lock().await?;
    let clones = async { (atomix.clone(), map.clone(), long.clone(), tasks.clone(), topic.clone()) };
    let (client, map, long, tasks, topic) = guard.run(inner.run(clones)).await??;
    inner.unlock().await?;
    let opened: Numbers = client.map("/opened").await?;
    atomix.revoke("/lock", Revocation::new()).await?;
    guard.lost().await;

    let Err(atomix::MapError::Resource(error)) = map.put(&1, &1).await else {
        panic!("the write is rejected")
    };
    assert_eq!(error.reason().and_then(|reason| reason.downcast_ref()), Some(&Loss::Revoked));
    // Releasing the guard is no normal release once it is lost.
    guard.unlock().await?;
    assert_names_guard(map.clone().with_ttl(Duration::MAX).put(&1, &1).await, "/lock");
    assert_names_guard(map.update(&1, |_| Some(1)).await, "/lock");
    assert_names_guard(map.clear().await, "/lock");
    assert_names_guard(long.add_and_get(1).await, "/lock");
    assert_names_guard(tasks.submit(&1).await, "/lock");
    assert_names_guard(tasks.submit_and_wait(&1).await, "/lock");
    assert_names_guard(topic.publish(&1).await, "/lock");
    assert_names_guard(Transaction::run(async |txn| Ok(long.within(&txn).add(1))).await, "/lock");
    assert_names_guard(opened.put(&1, &1).await, "/lock");
    assert_names_guard(client.long("/long").await?.set(1).await, "/lock");
    assert_names_guard(client.delete("/map").await, "/lock");
    Ok(())
}

#[tokio::test]
async fn a_normal_release_frees_the_handles_that_were_cloned_under_a_guard() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, operator) = (cluster.client().await?, cluster.client().await?);
    let (map, lock): (Numbers, _) = (atomix.map("/map").await?, atomix.lock("/lock").await?);
    let queue = atomix.queue::<u8>("/queue").await?;
    queue.push(&1).await?;
    let clone = || async { map.clone() };
    let dropped = lock.lock().await?.run(clone()).await?;
    let (guard, item) = (lock.lock().await?, queue.take().await?);
    let (unlocked, done) = (guard.run(clone()).await?, item.run(clone()).await?);
    guard.unlock().await?;
    item.done().await?;
    end_session(&atomix, &operator).await?;
    until_writable(&map).await;
    for clone in [dropped, unlocked, done] {
        clone.put(&1, &1).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_loss_leaves_other_handles_alone() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, operator) = (cluster.client().await?, cluster.client().await?);
    let map: Numbers = atomix.map("/map").await?;
    let earlier = map.clone();
    let guard = atomix.lock("/lock").await?.lock().await?;
    let work = async {
        map.update(&1, |_| Some(1)).await?;
        let client = atomix.clone();
        let opened = (client.map::<u8, u8>("/map").await?, client.long("/long").await?);
        let queue = atomix.queue::<u8>("/queue").await?;
        sleep(Duration::from_secs(1)).await;
        Ok::<_, Error>((opened, queue, client.ids("/ids").await?.clone(), client))
    };
    let (inside, beside) = tokio::join!(guard.run(work), async { map.clone() });
    let ((opened, long), queue, ids, client) = inside??;
    let latch = client.latch("/latch", 1).await?;
    end_session(&atomix, &operator).await?;
    drop(guard);
    until_writable(&map).await;
    for map in [map, earlier, opened, beside] {
        map.update(&1, |_| Some(2)).await?;
    }
    long.set(1).await?;
    queue.push(&1).await?;
    ids.next_id().await?;
    atomix.latch("/latch", 1).await?.count_down(1).await?;
    latch.wait().await?;
    client.lock("/lock").await?.lock().await?.unlock().await?;
    Ok(())
}

#[tokio::test]
async fn a_worker_that_was_spawned_under_a_lost_guard_takes_no_more_tasks() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, operator) = (cluster.client().await?, cluster.client().await?);
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    let guard = atomix.lock("/lock").await?.lock().await?;
    let spawn = async { Some(tokio::spawn(tasks.clone().worker().run_spawned(async |_, _| Ok(())))) };
    let worker = guard.run(spawn).await?.expect("it was spawned");
    end_session(&atomix, &operator).await?;
    drop(guard);
    assert_names_guard(worker.await?, "/lock");
    Ok(())
}

#[tokio::test]
async fn a_handler_that_its_worker_cancels_counts_as_a_loss_but_only_for_its_own_clones() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map: Numbers = atomix.map("/map").await?;
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    tasks.submit(&1).await?;
    let (sender, mut handles) = mpsc::unbounded_channel();
    let handler = move |_, _| async move {
        sender.send((map.clone(), map)).expect("the test waits");
        pending().await
    };
    let second = Duration::from_secs(1);
    tasks.worker().grace(second).run_spawned_until(sleep(second), handler).await?;
    let (cloned, captured) = handles.recv().await.expect("the handler ran");
    assert_names_guard(cloned.put(&0, &0).await, "/tasks");
    captured.put(&0, &0).await?;
    Ok(())
}
