//! Tests the doctor's findings about a map whose copies diverge on some members (M14).

use std::time::Duration;

use atomix::admin::{ManageAction, manage_over};
use atomix::doctor::Severity::{Critical, Warning};
use atomix::doctor::Subject;
use atomix::{Consistency, DistributedMap};
use atomix_tests::ClusterExt as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use super::Test;
use super::faults::{Condition, FRAGILE};
use super::servers::{Servers, WAIT, finding, report_of, says};

const INTERVAL: Duration = Duration::from_secs(4);

async fn start() -> Servers {
    Servers::with(3, |_, builder| builder.compare_interval(INTERVAL)).await
}

/// Writes a value that these servers store with another first letter, and lets them read it back.
async fn write_altered(servers: &mut Servers, letters: &[(usize, u8)]) -> Test {
    let client = servers.client("writer").await;
    letters.iter().for_each(|(server, letter)| servers.disk(*server).set(Condition::Alters(*letter)));
    client.map::<u8, String>("/prices").await?.put(&1, FRAGILE).await?;
    sleep(INTERVAL).await;
    servers.repair_disks();
    for (server, _) in letters {
        servers.stop(*server).await;
        servers.start_one(*server).await;
        servers.ready().await;
    }
    Ok(())
}

/// Returns the first letter of the value in each server's own copy.
async fn letters(servers: &Servers) -> Test<String> {
    let mut letters = String::new();
    for server in 0..3 {
        let builder = servers.cluster.client_builder().read_from(servers.name(server));
        let client = builder.connect(servers.cluster.addresses()).await?;
        let map: DistributedMap<u8, String> = client.map("/prices").await?;
        // The client connects to that server in the background.
        sleep(INTERVAL / 10).await;
        let value = map.with_consistency(Consistency::Sequential).get(&1).await?;
        letters.extend(value.and_then(|value| value.chars().next()));
    }
    Ok(letters)
}

async fn counter(servers: &Servers, name: &str) -> u64 {
    let report = servers.doctor().examine().await.expect("a report");
    report.servers.iter().map(|server| server.gauges[name]).sum()
}

#[tokio::test(start_paused = true)]
async fn m14_an_outvoted_copy_is_named_with_all_sides_and_stays() -> Test {
    for is_leader in [false, true] {
        let mut servers = start().await;
        // Two servers share one wrong copy, as after a snapshot from a faulty leader.
        write_altered(&mut servers, &[(1, b'x'), (2, b'x')]).await?;
        let leader = usize::from(!is_leader);
        if servers.ready().await != leader {
            let transfer = ManageAction::Transfer(servers.cluster.running(leader).status().server);
            manage_over(servers.cluster.transport(), servers.cluster.addresses(), transfer, WAIT).await?;
        }
        sleep(4 * INTERVAL).await;
        let found = finding(&servers.doctor(), Critical, Subject::DifferingCopy).await;
        says(&found, "the copies of /prices differ: one version is on", "(1) Back up each copy");
        let side_of =
            |server| found.problem.split("another").position(|side| side.contains(&servers.name(server)));
        let sides = [0, 1, 2].map(|server| side_of(server).expect("each server is named"));
        assert!(sides[0] != sides[1] && sides[1] == sides[2], "{found:?}");
        assert_eq!(letters(&servers).await?, "axx");
        assert_eq!(servers.ready().await, leader);
        assert_eq!(counter(&servers, "differing_copies").await, 1);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn m14_without_a_majority_nothing_is_replaced_and_the_map_goes_on() -> Test {
    let mut servers = start().await;
    write_altered(&mut servers, &[(1, b'x'), (2, b'y')]).await?;
    sleep(test_sizes::pick(4, 20) * INTERVAL).await;
    let found = finding(&servers.doctor(), Critical, Subject::DifferingCopy).await;
    says(&found, "no majority agrees", "(1) Back up each copy");
    assert_eq!(letters(&servers).await?, "axy");
    assert_eq!(counter(&servers, "differing_copies").await, 2);

    let map = servers.client("writer").await.map::<u8, String>("/prices").await?;
    map.put(&1, "corrected").await?;
    sleep(2 * INTERVAL).await;
    assert_eq!(counter(&servers, "differing_copies").await, 0);
    says(&finding(&servers.doctor(), Warning, Subject::DifferingCopy).await, "/prices differed", "memory");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn m14_the_comparison_reaches_the_last_of_many_resources() -> Test {
    let mut servers = start().await;
    let client = servers.cluster.running(0).atomix();
    let mut writes = Vec::new();
    // More than one round compares.
    let paths = Vec::from_iter((0..4_200).map(|number| format!("/many/{number}")));
    // Openings that travel together share the work of replication.
    let mut longs = stream::iter(&paths).map(|path| client.long(path)).buffered(test_sizes::pick(200, 1));
    while let Some(long) = longs.try_next().await? {
        writes.push((long.set(1), long));
    }
    for (write, _long) in writes {
        write.await?;
    }
    let wrong = servers.follower().await;
    write_altered(&mut servers, &[(wrong, b'x')]).await?;
    says(&finding(&servers.doctor(), Critical, Subject::DifferingCopy).await, "/prices", "Back up");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn m14_equal_copies_under_writes_and_restarts_give_no_finding() -> Test {
    let mut servers = start().await;
    let map = servers.client("writer").await.map::<u32, u32>("/prices").await?;
    for round in 0..test_sizes::pick(2, 6) {
        for key in 0..200 {
            map.with_ttl(INTERVAL).put(&key, &round).await?;
        }
        assert!(counter(&servers, "comparisons_total").await > 0);
        let leader = servers.ready().await;
        servers.stop(leader).await;
        servers.start_one(leader).await;
        assert_eq!(counter(&servers, "differing_copies").await, 0);
    }
    report_of(&servers.doctor(), &[]).await;
    Ok(())
}
