//! Tests the doctor's findings about lost or lagging members and deposed leaders, and how it handles servers
//! that are reachable under several names.

use std::sync::Arc;

use atomix::Error;
use atomix::doctor::Severity::{Critical, Warning};
use atomix::doctor::{Finding, Report, Subject};
use atomix_tests::ClusterExt as _;

use super::Test;
use super::faults::Route;
use super::servers::{Servers, finding, report_of, report_that, says};

fn addresses(report: &Report) -> Vec<&str> {
    report.servers.iter().map(|server| server.address.as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn each_lost_voter_lowers_the_tolerance_until_no_server_leads() {
    let mut servers = Servers::start(5).await;
    let doctor = servers.doctor();
    let silent = (Warning, Subject::Unreachable);
    assert_eq!(report_of(&doctor, &[]).await.survives, Some(2));

    servers.stop(0).await;
    let report = report_of(&doctor, &[(Warning, Subject::Tolerance), silent]).await;
    assert_eq!(report.survives, Some(1));
    says(
        &report.findings[0],
        "can survive 1 more failure; of 5 voters, these are not ready: 127.0.0.1:8701",
        "don't stop any other",
    );
    says(&report.findings[1], "127.0.0.1:8701 (server 1) is not responding", "`atomix member remove 1`");

    servers.stop(1).await;
    let report = report_of(&doctor, &[(Critical, Subject::Tolerance), silent, silent]).await;
    assert_eq!((report.survives, report.worst()), (Some(0), Some(Critical)));

    servers.stop(2).await;
    let notice = (Warning, Subject::Notice);
    let report =
        report_of(&doctor, &[(Critical, Subject::NoLeader), silent, silent, silent, notice, notice]).await;
    assert_eq!(report.survives, None);
    says(
        &report.findings[0],
        "2 of 5 voters are responding, and an election needs 3",
        "start the missing voters",
    );
    assert!(!report.findings[1].remedy.contains("member remove"), "that needs a leader");

    servers.stop(3).await;
    servers.stop(4).await;
    let examined = tokio::spawn(async move { doctor.examine().await }).await.expect("no panic");
    assert!(matches!(examined, Err(Error::Unreachable { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_learner_adds_no_tolerance_and_two_voters_have_none() -> Test {
    let servers = Servers::start(2).await;
    let builder = servers.cluster.newcomer("learner").member_kind(atomix::MemberKind::Learner);
    let learner = builder.join(servers.cluster.addresses()).await?;
    learner.ready().await?;
    let report = report_of(&servers.doctor(), &[(Warning, Subject::Tolerance)]).await;
    assert_eq!((report.survives, report.servers.len()), (Some(0), 3));
    says(&report.findings[0], "2 voters", "--join");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_server_counts_once_by_whatever_name_and_way_it_is_reached() {
    let mut servers = Servers::start(3).await;
    let follower = servers.follower().await;
    let route =
        |is_tunnel| Arc::new(Route { network: servers.cluster.transport(), is_tunnel, earlier: None });
    let names = ["other-127.0.0.1:8701", "127.0.0.1:8701", "other-127.0.0.1:8702", "other-127.0.0.1:8703"];
    let names = servers.doctor_over(route(false), names);
    let tunnel = servers.doctor_over(route(true), [format!("other-{}", servers.name(follower)).as_str()]);
    let stale = servers.doctor_over(route(false), ["127.0.0.1:8701", "gone"]);
    for doctor in [&names, &tunnel] {
        let report = report_of(doctor, &[]).await;
        assert_eq!(addresses(&report), ["127.0.0.1:8701", "127.0.0.1:8702", "127.0.0.1:8703"]);
        assert!(report.servers.iter().all(|server| server.setup.is_some()));
    }
    let report = report_of(&stale, &[(Warning, Subject::Unreachable)]).await;
    says(
        &report.findings[0],
        "gone is not responding, and no member of the cluster has that address",
        "from your clients' server list",
    );

    servers.stop((follower + 1) % 3).await;
    for doctor in [&names, &tunnel] {
        let report =
            report_of(doctor, &[(Critical, Subject::Tolerance), (Warning, Subject::Unreachable)]).await;
        assert_eq!(addresses(&report), ["127.0.0.1:8701", "127.0.0.1:8702", "127.0.0.1:8703"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_with_an_empty_disk_does_not_pass_for_the_member_at_its_address() {
    let mut servers = Servers::start(3).await;
    servers.stop(2).await;
    servers.replace_disk(2);
    servers.start_one(2).await;
    let expected =
        [(Critical, Subject::Tolerance), (Warning, Subject::Unreachable), (Warning, Subject::Notice)];
    let report = report_of(&servers.doctor(), &expected).await;
    says(&report.findings[1], "a different data directory is running", "`--join`");
    says(&report.findings[2], "127.0.0.1:8703 is not a member", "check its log");
}

#[tokio::test(start_paused = true)]
async fn leaders_that_lose_their_network_make_elections_frequent() {
    let mut servers = Servers::start(3).await;
    for _ in 0..4 {
        let leader = servers.ready().await;
        servers.cluster.isolate(leader).expect("it runs");
        servers.deposed(leader).await;
        servers.cluster.heal(leader).expect("it runs");
    }
    let elections = finding(&servers.doctor(), Warning, Subject::Elections).await;
    says(&elections, "elections in the last 10 minutes", "check the network");
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_leaves_no_finding() {
    let mut servers = Servers::start(5).await;
    for _ in 0..4 {
        let leader = servers.ready().await;
        servers.stop(leader).await;
        servers.start_one(leader).await;
    }
    report_of(&servers.doctor(), &[]).await;
}

#[tokio::test(start_paused = true)]
async fn o3_a_cluster_that_has_shrunk_is_a_finding_and_a_single_server_is_none() -> Test {
    let single = Servers::start(1).await;
    report_of(&single.doctor(), &[]).await;

    let seeds = ["a", "b", "c", "d", "e"];
    let mut replicas = Vec::new();
    for address in seeds {
        replicas.push(
            single
                .cluster
                .newcomer(address)
                .voters(5)
                .mixed_disks(true)
                .ephemeral_disk(true)
                .start(seeds)
                .await?,
        );
    }
    for replica in &replicas {
        replica.ready().await?;
    }
    let doctor = single.doctor_over(single.cluster.transport(), ["a"]);
    report_of(&doctor, &[]).await;
    for (left, severity) in [(4, Warning), (3, Warning), (2, Critical), (1, Critical)] {
        replicas.remove(left).shutdown().await?;
        let report = report_of(&doctor, &[(severity, Subject::Tolerance)]).await;
        says(&report.findings[0], &format!("has shrunk to {left} of 5 voters"), "lower `voters`");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn u9_a_missing_persistent_voter_that_holds_up_new_instances_is_named() -> Test {
    let single = Servers::start(1).await;
    let seeds = ["a", "b", "c"];
    let start = |address| {
        single.cluster.newcomer(address).mixed_disks(true).ephemeral_disk(address >= "c").start(seeds)
    };
    let [a, b, c] = [start("a").await?, start("b").await?, start("c").await?];
    for replica in [&a, &b, &c] {
        replica.ready().await?;
    }
    let doctor = single.doctor_over(single.cluster.transport(), ["a"]);
    b.shutdown().await?;
    let missing = finding(&doctor, Warning, Subject::Unreachable).await;
    says(&missing, "persistent disks stay in the majority", "`atomix member remove 2`");
    assert!(missing.remedy.starts_with("if the server can be brought back, don't remove it"), "{missing:#?}");

    let _ephemeral = start("d").await?;
    report_that(&doctor, |report| report.findings.iter().any(|it| it.problem.ends_with("(waiting: d)")))
        .await;

    // Following the advice resolves the finding.
    let _persistent = start("b2").await?;
    report_that(&doctor, |report| report.worst() < Some(Warning)).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_any_instance_can_replace_needs_no_operator() -> Test {
    let single = Servers::start(1).await;
    let seeds = ["a", "b", "c"];
    let start = |address| {
        single.cluster.newcomer(address).mixed_disks(true).ephemeral_disk(address > "c").start(seeds)
    };
    let [a, b, c] = [start("a").await?, start("b").await?, start("c").await?];
    for replica in [&a, &b, &c] {
        replica.ready().await?;
    }
    let doctor = single.doctor_over(single.cluster.transport(), ["a"]);
    c.shutdown().await?;
    says(&finding(&doctor, Warning, Subject::Unreachable).await, "(server 3)", "start another instance");

    let d = start("d").await?;
    d.ready().await?;
    let e = start("e").await?;
    e.ready().await?;
    // Persistent disks now need this vote, but a crashed voter is replaced by any disk.
    drop(b);
    let advises_waiting =
        |it: &Finding| it.remedy.contains("wait for the leader to make another server a voter");
    report_that(&doctor, |report| report.findings.iter().any(advises_waiting)).await;
    report_that(&doctor, |report| report.worst() < Some(Warning)).await;
    Ok(())
}
