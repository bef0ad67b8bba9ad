//! Tests the doctor's findings about resources that are stopped, have failing work or are large.

use std::time::Duration;

use atomix::doctor::Severity::{Critical, Warning};
use atomix::doctor::Subject;
use atomix::resource::prelude::*;
use atomix::shards::{HandlerResult, Shard};
use atomix::{Limit, QueueSettings};
use serde::{Deserialize, Serialize};

use super::Test;
use super::servers::{Servers, finding, report_of, says};

/// A resource whose code panics.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Fragile(u64);

#[resource(kind = "test/fragile", handle = pub(super) DistributedFragile)]
impl Fragile {
    #[command(1)]
    fn split(&mut self, among: u64) {
        self.0 /= among;
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_resources_come_before_dead_tasks_and_do_not_bury_them() -> Test {
    let servers =
        Servers::with(1, |_, builder| builder.registry(|registry| registry.with::<Fragile>())).await;
    let atomix = servers.client("shop").await;
    let tasks = atomix.task_queue::<u32>("/my mails", QueueSettings::default().attempts(1)).await?;
    tasks.submit(&1).await?;
    tasks.take().await?.fail("no such address").await?;
    let report = report_of(&atomix.doctor(), &[(Warning, Subject::DeadTasks)]).await;
    says(&report.findings[0], "/my mails has 1 dead task", "`atomix tasks list '/my mails' --state dead`");

    for number in 0..7 {
        let fragile: DistributedFragile = atomix.get(&format!("/shares/{number}")).await?;
        fragile.split(0).await.expect_err("it panics");
    }
    let mut expected = vec![(Critical, Subject::StoppedResource); 5];
    expected.push((Warning, Subject::DeadTasks));
    let report = report_of(&atomix.doctor(), &expected).await;
    says(&report.findings[0], "divide by zero", "`atomix resume /shares/0`");
    says(&report.findings[4], "(and 2 more of this kind)", "");

    assert!(tasks.discard(tasks.dead().await?[0].id).await?);
    report_of(&atomix.doctor(), &expected[..5]).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_fails_everything_is_named_once_another_one_does_its_tasks() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let (sound, sick) = (servers.client("sound").await, servers.client("sick").await);
    let at_sound = sound.task_queue::<u32>("/mails", QueueSettings::default()).await?;
    let at_sick = sick.task_queue::<u32>("/mails", QueueSettings::default()).await?;
    at_sound.submit_all(0..9).await?;
    for _ in 0..5 {
        at_sick.take().await?.fail("wrong password").await?;
    }
    report_of(&sound.doctor(), &[]).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for _ in 0..7 {
        at_sound.take().await?.done().await?;
    }
    at_sick.take().await?.fail("wrong password").await?;
    let _in_progress = at_sick.take().await?;
    let report = report_of(&sound.doctor(), &[(Warning, Subject::SickInstance)]).await;
    says(&report.findings[0], "sick", "`atomix tasks list /mails`");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_last_attempt_that_waits_for_a_hung_worker_is_named() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let (hung, sick) = (servers.client("hung").await, servers.client("sick").await);
    let settings = QueueSettings::default().attempts(2);
    let at_hung = hung.task_queue::<u32>("/mails", settings).await?;
    let at_sick = sick.task_queue::<u32>("/mails", settings).await?;
    at_hung.submit_all(0..5).await?;
    let mut in_progress = vec![at_hung.take().await?];
    let tasks = [at_sick.take().await?, at_sick.take().await?, at_sick.take().await?, at_sick.take().await?];
    let peer = hung.session().await?.id();
    let problem = format!("session {peer}, to make the last attempt of task {}", tasks[3].attempt().id());
    for task in tasks {
        task.fail("wrong password").await?;
        // The backoff has a random part, so this keeps the tasks in order.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let doctor = sick.doctor().long_wait(Duration::from_secs(10));
    report_of(&doctor, &[]).await;
    // The waits for the first three last attempts run out after 1, 3 and 7 seconds, and the fourth after 15.
    for _ in 0..3 {
        in_progress.push(at_sick.take().await?);
    }
    assert!(at_sick.take_for(Duration::from_secs(6)).await?.is_none());
    says(&finding(&doctor, Warning, Subject::LongWait).await, &problem, "time limit");
    Ok(())
}

async fn fail_at_shard_zero(shard: Shard) -> HandlerResult {
    if shard.id().number() == Some(0) {
        return Err("bad record".into());
    }
    shard.stopping().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_fails_at_two_members_is_named() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    let shards = atomix.shards::<()>("/orders", 4).await?;
    let [first, second] = ["a", "b"].map(|name| Box::pin(shards.member(name, &()).run(fail_at_shard_zero)));
    let examination = Box::pin(async {
        tokio::time::sleep(Duration::from_secs(15)).await;
        finding(&atomix.doctor(), Warning, Subject::SickInstance).await
    });
    let found = tokio::select! {
        found = examination => found,
        end = first => panic!("{end:?}"),
        end = second => panic!("{end:?}"),
    };
    says(&found, "at /orders, shard 0 failed on two members: bad record", "`atomix holders /orders`");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_largest_resource_is_named_as_the_state_nears_and_reaches_its_quota() -> Test {
    let servers = Servers::with(1, |_, builder| builder.limit(Limit::StateBytes, 1_000_000)).await;
    let atomix = servers.client("shop").await;
    let doctor = atomix.doctor();
    let (small, large) = (atomix.map::<u32, String>("/a").await?, atomix.map::<u32, String>("/b").await?);
    small.put(&0, "x").await?;
    large.put(&0, &"x".repeat(500_000)).await?;
    let report = report_of(&doctor, &[]).await;
    assert_eq!(Vec::from_iter(report.largest_resources.iter().map(|size| &size.path)), ["/b", "/a"]);
    let report =
        report_of(&doctor.clone().large_resource(100_000), &[(Warning, Subject::LargeResource)]).await;
    says(&report.findings[0], "/b is large: 48", "old entries, remove them");

    large.put(&1, &"x".repeat(350_000)).await?;
    let report = report_of(&doctor, &[(Warning, Subject::Quota)]).await;
    says(&report.findings[0], "85 % of its quota; the largest resource is /b", "`max-state-bytes`");

    for key in 2..100 {
        if large.put(&key, &"x".repeat(40_000)).await.is_err() {
            break;
        }
    }
    finding(&doctor, Critical, Subject::Quota).await;
    large.clear().await?;
    report_of(&doctor, &[]).await;
    Ok(())
}
