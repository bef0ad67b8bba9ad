//! Tests the doctor's findings about disks that are slow, hung, full or failed.

use std::time::Duration;

use atomix::ReplicaBuilder;
use atomix::doctor::Severity::{Advice, Critical, Warning};
use atomix::doctor::Subject;

use super::faults::Condition;
use super::servers::{Servers, finding, report_of, says};

/// Of three servers, one that is not ready leaves no tolerance.
const NO_TOLERANCE: (atomix::doctor::Severity, Subject) = (Critical, Subject::Tolerance);

/// A busy machine must not change the leader.
fn without_elections(_: usize, builder: ReplicaBuilder) -> ReplicaBuilder {
    builder.election_timeout(Duration::from_secs(2), Duration::from_secs(3))
}

/// A slow disk blocks its thread, so this test runs in real time.
#[tokio::test]
async fn a_disk_is_slow() {
    let servers = Servers::with(3, without_elections).await;
    let follower = servers.follower().await;
    // The doctor's own sessions are writes.
    servers.disk(follower).set(Condition::Slow);
    let slow = finding(&servers.doctor(), Warning, Subject::SlowDisk).await;
    says(&slow, &format!("the disk of {} is slow: a sync takes", servers.name(follower)), "a faster disk");
}

#[tokio::test(start_paused = true)]
async fn a_disk_fills_is_full_fails_and_has_lost_entries() {
    let mut servers = Servers::start(3).await;
    let doctor = servers.doctor();
    let follower = servers.follower().await;
    let disk = servers.disk(follower);
    let of = format!("the disk of {}", servers.name(follower));

    disk.set(Condition::Filling);
    let report = report_of(&doctor, &[(Warning, Subject::FillingDisk)]).await;
    says(
        &report.findings[0],
        &format!(
            "{of} is filling up; the server will start rejecting writes after another 256.0 MiB \
             (the disk holds 10.0 GiB)"
        ),
        "delete data",
    );

    disk.set(Condition::Full);
    let report = report_of(&doctor, &[NO_TOLERANCE, (Critical, Subject::FillingDisk)]).await;
    says(&report.findings[1], &format!("{of} is full"), "enlarge the volume");
    disk.set(Condition::Sound);
    report_of(&doctor, &[]).await;

    disk.set(Condition::Failed);
    let report = report_of(&doctor, &[NO_TOLERANCE, (Critical, Subject::DamagedDisk)]).await;
    says(&report.findings[1], "input/output error", "repair the disk");

    // Without a leader, no server repairs the log.
    let other = (follower + 1) % 3;
    servers.stop(follower).await;
    servers.stop(other).await;
    finding(&doctor, Critical, Subject::NoLeader).await;
    disk.set(Condition::Damaged);
    servers.start_one(follower).await;
    let damage = finding(&doctor, Warning, Subject::DamagedDisk).await;
    says(&damage, "part of the log was corrupted", "keep the other servers running");
    servers.start_one(other).await;
    says(&finding(&doctor, Advice, Subject::DamagedDisk).await, "repaired: a bad sector", "check the disk");
}

/// A disk that hangs blocks its thread, so this test runs in real time.
#[tokio::test]
async fn a_member_whose_disk_hangs_lags_and_counts_as_failed() {
    let servers = Servers::with(3, without_elections).await;
    let doctor = servers.doctor();
    let follower = servers.follower().await;
    servers.disk(follower).set(Condition::Hangs);
    let report =
        report_of(&doctor, &[NO_TOLERANCE, (Critical, Subject::SlowDisk), (Warning, Subject::Lag)]).await;
    assert_eq!(report.survives, Some(0));
    says(
        &report.findings[1],
        &format!("the disk of {} is hung: a write has been pending", servers.name(follower)),
        "volume",
    );
    says(&report.findings[2], &format!("{} lags behind", servers.name(follower)), "check its disk");
    servers.disk(follower).set(Condition::Sound);
    report_of(&doctor, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn frequent_elections_are_traced_to_disks_that_have_room_again() {
    // A server pauses before it hands over a second time, so each hand-over needs another one.
    let servers = Servers::start(7).await;
    let mut leader = servers.ready().await;
    for _ in 0..4 {
        servers.disk(leader).set(Condition::Full);
        leader = servers.deposed(leader).await;
    }
    servers.repair_disks();
    let elections = finding(&servers.doctor(), Warning, Subject::Elections).await;
    says(&elections, "because the leader's disk was full", "delete data");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_only_reads_is_not_healthy_and_names_its_largest_resource() {
    let servers = Servers::start(1).await;
    servers.client("shop").await.long("/number").await.expect("it opens").set(1).await.expect("done");
    servers.disk(0).set(Condition::Full);
    let report = report_of(&servers.doctor(), &[NO_TOLERANCE, (Critical, Subject::FillingDisk)]).await;
    assert_eq!((report.survives, &*report.largest_resources[0].path), (None, "/number"));
}
