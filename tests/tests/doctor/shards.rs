//! Tests the doctor's findings about shards that remain without a working owner.

use std::time::Duration;

use atomix::doctor::Severity::{Advice, Warning};
use atomix::doctor::Subject::{IdleShards, SickInstance};
use atomix::shards::{HandlerResult, Shard};
use tokio::time::{sleep, timeout};

use super::Test;
use super::servers::{Servers, WAIT, report_of, says};

const SECOND: Duration = Duration::from_secs(1);

async fn work(shard: Shard) -> HandlerResult {
    shard.stopping().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn shards_without_a_member_or_with_failing_handlers_are_named() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    let shards = atomix.shards::<()>("/orders", 2).await?;
    let report = report_of(&atomix.doctor(), &[(Advice, IdleShards)]).await;
    says(&report.findings[0], "/orders has 2 shards and no running member", "restart the service");
    tokio::spawn(shards.member("a", &()).run(async |_| Err("wrong password".into())));
    sleep(15 * SECOND).await;
    let report = report_of(&atomix.doctor(), &[(Warning, IdleShards)]).await;
    says(&report.findings[0], "keep failing: 0, 1; the last failure was", "`atomix shards status /orders`");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_long_absence_and_a_crash_loop_are_named_but_a_restart_is_not() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    let shards = atomix.shards::<()>("/orders", 4).await?;
    let member = |name| Box::pin(shards.member(name, &()).grace(600 * SECOND).run(work));
    tokio::spawn(member("a"));
    sleep(SECOND).await;
    let _ = timeout(SECOND, member("b")).await;
    sleep(SECOND).await;
    report_of(&atomix.doctor(), &[]).await;
    sleep(60 * SECOND).await;
    let report = report_of(&atomix.doctor(), &[(Warning, IdleShards)]).await;
    let problem = "at /orders, no owner is working on 2 of 4 shards, because a member is still absent: 2, 3";
    says(&report.findings[0], problem, "`atomix shards remove /orders NAME`");

    shards.remove("b").await?;
    let _ = timeout(SECOND, member("c")).await;
    tokio::spawn(member("d"));
    sleep(SECOND).await;
    let report = report_of(&atomix.doctor(), &[(Warning, SickInstance), (Warning, IdleShards)]).await;
    says(&report.findings[0], "at /orders, new members keep ending early", "`atomix shards status /orders`");
    says(&report.findings[1], "because new members keep ending early: 2, 3", "check their logs");
    sleep(2 * WAIT).await;
    report_of(&atomix.doctor(), &[]).await;
    Ok(())
}
