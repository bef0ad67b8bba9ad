//! Tests the participant details that the doctor recognizes by their first words.
//!
//! The doctor may run a different version than the server that wrote the details, so these words are part of
//! the wire format. If one of these tests fails, restore the original text.

use std::time::Duration;

use atomix::resource::FAILING;
use atomix::shards::{HandlerResult, Shard};
use atomix::{Atomix, QueueSettings};
use atomix_testkit::loopback::started;
use tokio::time::{sleep, timeout};

use super::Test;
use super::servers::Servers;

const PATH: &str = "/work";
const SECOND: Duration = Duration::from_secs(1);

/// Checks that the detail of some participant starts with these words.
async fn assert_listed(atomix: &Atomix, words: &str) -> Test {
    let details = Vec::from_iter(atomix.participants_at(PATH).await?.into_iter().map(|it| it.detail));
    let is_listed = details.iter().any(|detail| detail.starts_with(words));
    assert!(is_listed, "other versions look for {words:?} in {details:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_waits_for_an_outcome() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    let tasks = atomix.task_queue::<u32>(PATH, QueueSettings::default()).await?;
    let _waiting = tokio::spawn(tasks.submit_and_wait(&1));
    sleep(SECOND).await;
    assert_listed(&atomix, "the outcome").await
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_leaves_a_last_attempt_to_another() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let (busy, broken) = (servers.client("busy").await, servers.client("broken").await);
    let settings = QueueSettings::default().attempts(2).backoff(5 * SECOND, 5 * SECOND);
    let at_busy = busy.task_queue::<u32>(PATH, settings).await?;
    let at_broken = broken.task_queue::<u32>(PATH, settings).await?;
    at_busy.submit_all(0..4).await?;
    let _in_progress = at_busy.take().await?;
    for _ in 0..3 {
        at_broken.take().await?.fail("wrong password").await?;
    }
    let _asking = started(at_broken.take());
    sleep(5 * SECOND).await;
    assert_listed(&busy, "another worker").await
}

#[tokio::test(start_paused = true)]
async fn a_task_that_no_worker_can_decode() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    atomix.task_queue::<String>(PATH, QueueSettings::default()).await?.submit("old").await?;
    let tasks = atomix.task_queue::<u32>(PATH, QueueSettings::default()).await?;
    tokio::spawn(tasks.worker().run_spawned(async |_, _| Ok(())));
    sleep(10 * SECOND).await;
    assert_listed(&atomix, "a worker that can decode").await
}

#[tokio::test(start_paused = true)]
async fn an_unhealthy_worker() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let (healthy, broken) = (servers.client("healthy").await, servers.client("broken").await);
    let at_healthy = healthy.task_queue::<u32>(PATH, QueueSettings::default()).await?;
    let at_broken = broken.task_queue::<u32>(PATH, QueueSettings::default()).await?;
    at_healthy.submit_all(0..9).await?;
    for _ in 0..5 {
        at_broken.take().await?.fail("wrong password").await?;
    }
    sleep(SECOND).await;
    for _ in 0..7 {
        at_healthy.take().await?.done().await?;
    }
    at_broken.take().await?.fail("wrong password").await?;
    let _in_progress = at_broken.take().await?;
    assert_listed(&healthy, "failing: ").await
}

async fn work(shard: Shard) -> HandlerResult {
    shard.stopping().await;
    Ok(())
}

async fn fail_at_shard_zero(shard: Shard) -> HandlerResult {
    if shard.id().number() == Some(0) { Err("bad record".into()) } else { work(shard).await }
}

#[tokio::test(start_paused = true)]
async fn a_standby_for_a_member_of_shards() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    let shards = atomix.shards::<()>(PATH, 4).await?;
    for _ in 0..2 {
        tokio::spawn(shards.member("a", &()).run(work));
    }
    sleep(SECOND).await;
    assert_listed(&atomix, "the name").await
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_fails_at_two_members() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    let shards = atomix.shards::<()>(PATH, 4).await?;
    for name in ["a", "b"] {
        tokio::spawn(shards.member(name, &()).run(fail_at_shard_zero));
    }
    sleep(15 * SECOND).await;
    assert_listed(&atomix, &format!("{FAILING}shard ")).await
}

#[tokio::test(start_paused = true)]
async fn shards_without_a_working_owner() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    tokio::spawn(atomix.shards::<()>(PATH, 4).await?.member("a", &()).run(fail_at_shard_zero));
    sleep(15 * SECOND).await;
    assert_listed(&atomix, &format!("{FAILING}no owner")).await
}

#[tokio::test(start_paused = true)]
async fn a_member_that_waits_during_a_crash_loop() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    let shards = atomix.shards::<()>(PATH, 4).await?;
    let member = |name| Box::pin(shards.member(name, &()).run(work));
    tokio::spawn(member("steady"));
    for name in ["crashed-1", "crashed-2"] {
        sleep(SECOND).await;
        let _ = timeout(SECOND, member(name)).await;
    }
    tokio::spawn(member("waiting"));
    sleep(SECOND).await;
    assert_listed(&atomix, &format!("{FAILING}new members")).await
}
