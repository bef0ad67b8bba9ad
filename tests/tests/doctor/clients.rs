//! Tests the doctor's findings about busy and waiting clients, both below and above its thresholds.

use std::convert::Infallible;
use std::time::Duration;

use atomix::doctor::Severity::Warning;
use atomix::doctor::Subject;
use atomix::{Atomix, Limit, QueueSettings, Revocation};
use atomix_testkit::loopback::started;
use tokio::task::JoinSet;

use super::Test;
use super::servers::{Servers, WAIT, finding, report_of, report_that, says};

/// Writes, reads, takes turns at a lock and runs tasks, without a pause.
async fn load(atomix: Atomix) -> Result<Infallible, Box<dyn std::error::Error + Send + Sync>> {
    let map = atomix.map::<u32, String>("/map").await?;
    let lock = atomix.lock("/lock").await?;
    let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
    loop {
        let writes = Vec::from_iter((0..16).map(|key| map.put(&key, &"x".repeat(1_000))));
        for write in writes {
            write.await?;
        }
        let guard = lock.lock().await?;
        map.get(&0).await?;
        drop(guard);
        tasks.submit(&1).await?;
        tasks.take().await?.done().await?;
    }
}

#[tokio::test(start_paused = true)]
async fn a_healthy_cluster_under_load_has_no_finding() -> Test {
    // The servers take snapshots all the time.
    let servers = Servers::with(3, |_, builder| builder.snapshot_log_bytes(256 << 10)).await;
    let mut clients = JoinSet::new();
    for _ in 0..8 {
        clients.spawn(load(servers.client("load").await));
    }
    let doctor = servers.doctor().timeout(WAIT);
    let has_snapshots = |report: &atomix::doctor::Report| {
        report
            .servers
            .iter()
            .flat_map(|server| &server.status)
            .all(|status| status.counters.snapshots_taken > 0)
    };
    let mut with_snapshots = 0;
    while with_snapshots < 4 {
        let report = doctor.examine().await?;
        assert_eq!((&report.findings[..], report.survives), (&[][..], Some(1)));
        assert_eq!(report.busiest_sessions.len(), 3);
        assert!(clients.try_join_next().is_none(), "the load goes on");
        with_snapshots += u32::from(has_snapshots(&report));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_busiest_client_is_named_above_a_rate_and_at_a_limit() -> Test {
    let servers = Servers::with(1, |_, builder| builder.limit(Limit::LogRate, 100_000)).await;
    let (_quiet, noisy) = (servers.client("quiet").await, servers.client("noisy").await);
    let map = noisy.map::<u32, String>("/map").await?;
    let reading = async {
        loop {
            map.get(&0).await.expect("read");
        }
    };
    let doctor = servers.doctor().busy_client(20);
    let report = tokio::select! {
        report = report_of(&doctor, &[(Warning, Subject::BusyClient)]) => report,
        () = reading => unreachable!(),
    };
    let session = noisy.session().await?.id();
    assert_eq!(report.busiest_sessions[0].client.session, session);
    says(&report.findings[0], "label noisy", &format!("`atomix session show {session}`"));

    let writing = async {
        loop {
            let _ = map.put(&0, &"x".repeat(20_000)).await;
        }
    };
    let doctor = servers.doctor();
    let refusals = tokio::select! {
        refusals = finding(&doctor, Warning, Subject::BusyClient) => refusals,
        () = writing => unreachable!(),
    };
    says(&refusals, "label noisy", "raise `max-client-log-bytes-per-second`");
    // Refusals of the past are no finding.
    report_of(&doctor, &[]).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_names_the_holder_and_its_remedy_ends_it() -> Test {
    let servers = Servers::start(1).await;
    let (holder, waiter) = (servers.client("hangs").await, servers.client("waits").await);
    let doctor = servers.doctor().long_wait(Duration::from_millis(1));

    // A standby and an idle worker wait for good reasons.
    let _leader = holder.election("/election").await?.on_election().await?;
    let _standby = waiter.election("/election").await?.on_election().await?;
    let idle = waiter.task_queue::<u32>("/idle", QueueSettings::default()).await?;
    let _taking = started(idle.take());
    let guard = holder.lock("/jobs/nightly").await?.lock().await?;
    let locking = started(waiter.lock("/jobs/nightly").await?.lock());
    let long = (Warning, Subject::LongWait);
    let report = report_of(&doctor, &[long]).await;
    let token = u64::from(guard.token());
    says(&report.findings[0], "label hangs", &format!("`atomix revoke /jobs/nightly --token {token}`"));
    let report = report_of(&servers.doctor(), &[]).await;
    assert_eq!(Vec::from_iter(report.longest_waits.iter().map(|waiter| &waiter.path)), ["/jobs/nightly"]);

    waiter.revoke("/jobs/nightly", Revocation::new().token(token)).await?;
    guard.lost().await;
    drop(guard);
    let _guard = locking.await?;

    let _passing = tokio::spawn(waiter.barrier("/barrier", 2).await?.wait());
    let unserved = waiter.task_queue::<u32>("/unserved", QueueSettings::default()).await?;
    let _outcome = tokio::spawn(unserved.submit_and_wait(&1));
    let report = report_that(&doctor, |report| report.findings.len() == 2).await;
    says(&report.findings[0], "/barrier has 1 waiter", "`atomix holders /barrier`");
    says(&report.findings[1], "/unserved has 1 waiter", "`atomix tasks list /unserved`");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_task_that_no_worker_can_decode_is_reported_until_it_is_canceled() -> Test {
    let servers = Servers::with(1, |_, builder| builder).await;
    let atomix = servers.client("shop").await;
    let old = atomix.task_queue::<String>("/hooks", QueueSettings::default()).await?;
    let id = old.submit_with("old", atomix::queue::TaskOptions::new().group("ada")).await?.id;
    let new = atomix.task_queue::<u32>("/hooks", QueueSettings::default()).await?;
    tokio::spawn(new.worker().run_spawned(async |_, _| Ok(())));
    tokio::time::sleep(Duration::from_secs(10)).await;
    report_of(&servers.doctor(), &[]).await;
    let doctor = servers.doctor().long_wait(Duration::from_secs(5));
    let report = report_of(&doctor, &[(Warning, Subject::LongWait)]).await;
    says(&report.findings[0], &format!("decode task {id}, which holds up its group"), "--state unreadable");
    old.abort(id).await?;
    report_of(&doctor, &[]).await;
    Ok(())
}
