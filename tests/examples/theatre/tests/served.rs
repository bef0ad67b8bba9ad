//! Hosts the hall on three real servers, kills them, and checks that they restore it from their snapshots.

use std::path::Path;
use std::time::Duration;

use atomix::Atomix;
use atomix_cli::cluster::{Cluster, until};
use theatre::DistributedHall;

const WAIT: Duration = Duration::from_secs(60);

async fn hall(cluster: &Cluster) -> (Atomix, DistributedHall) {
    let atomix = Atomix::connect(cluster.addresses()).await.expect("a session");
    let hall = atomix.get("/hall/1").await.expect("a hall");
    (atomix, hall)
}

#[tokio::test]
async fn what_two_clients_bought_is_there_after_a_restart() {
    let executable = Path::new(env!("CARGO_BIN_EXE_theatre"));
    // A busy machine must not cause an election.
    let flags = ["--snapshot-log-bytes=2000", "--election-timeout=1s..2s"];
    let mut cluster = Cluster::start(executable, 3, &flags).expect("servers");
    cluster.leader(WAIT).await.expect("a leader");
    {
        let ((_ada, ada), (_bob, bob)) = (hall(&cluster).await, hall(&cluster).await);
        assert_eq!(ada.hold(7).await, Ok(true));
        assert_eq!(bob.hold(7).await, Ok(false));
        assert_eq!(bob.buy(7, "Bob".into()).await, Ok(false));
        assert_eq!(ada.buy(7, "Ada".into()).await, Ok(true));
        let bought = cluster.statuses().await.into_iter().flatten().map(|status| status.applied_index).max();
        // Others fill the log until each server has a snapshot with that seat.
        for seat in 100..test_sizes::pick(200, 400) {
            assert_eq!(bob.hold(seat).await, Ok(true));
        }
        let snapshots = async || {
            let statuses = cluster.statuses().await;
            let has_seat = |status: &atomix::Status| Some(status.snapshot_index) > bought;
            statuses.iter().flatten().filter(|status| has_seat(status)).nth(2).map(drop)
        };
        until("snapshots", WAIT, snapshots).await.expect("snapshots");
    }
    for server in 0..3 {
        cluster.kill(server).await.expect("killed");
    }
    for server in 0..3 {
        cluster.start_server(server).expect("started");
    }
    cluster.leader(WAIT).await.expect("a leader");
    let (_carol, hall) = hall(&cluster).await;
    assert_eq!(hall.buyer(7).await, Ok(Some("Ada".into())));
    assert_eq!(hall.hold(7).await, Ok(false));
    cluster.stop().await.expect("stopped");
}
