//! Tests that cluster time never runs ahead of real time across leader changes, so that no deadline expires
//! early.

use std::time::Duration;

use atomix_protocol::ClusterTime;
use atomix_raft::Config;

use super::{led, three};
use crate::support::Cluster;

/// An entry that sets a deadline.
struct Deadline {
    set_at: ClusterTime,
    true_time: Duration,
}

impl Deadline {
    fn set(cluster: &mut Cluster, leader: u64) -> Self {
        let id = cluster.propose(leader, "deadline").unwrap();
        let deadline =
            Deadline { set_at: cluster.raft(leader).entry(id.index).unwrap().time, true_time: cluster.now };
        cluster.run(200);
        assert!(cluster.committed() >= id.index);
        deadline
    }

    /// Hands leadership to a server, and compares its cluster time with true time.
    #[track_caller]
    fn check_under(self, cluster: &mut Cluster, next: u64) {
        let leader = cluster.elect().unwrap();
        cluster.transfer(leader, Some(next)).unwrap();
        assert_eq!(cluster.elect_but(leader), Some(next));
        let counted = cluster.raft(next).cluster_time(cluster.local(next)).0 - self.set_at.0;
        let passed = (cluster.now - self.true_time).as_millis();
        assert!(u128::from(counted) <= passed, "cluster time counts {counted} ms in {passed} ms");
        assert!(u128::from(counted) + 100 > passed, "cluster time counts only {counted} ms in {passed} ms");
    }
}

/// Freezes all servers for ten seconds, and lets only these go on.
fn stall(cluster: &mut Cluster, waking: &[u64]) {
    cluster.all().into_iter().for_each(|id| cluster.pause(id, true));
    cluster.tick(Duration::from_secs(10));
    waking.iter().for_each(|id| cluster.pause(*id, false));
}

#[test]
fn t1_a_frozen_leader_that_leads_again_does_not_count_its_stall() {
    let mut cluster = three();
    stall(&mut cluster, &[2, 3]);
    let successor = cluster.elect_but(1).unwrap();
    let deadline = Deadline::set(&mut cluster, successor);
    cluster.pause(1, false);
    cluster.run(200);
    deadline.check_under(&mut cluster, 1);
}

#[test]
fn t1_a_follower_does_not_keep_the_time_of_a_deposed_leader() {
    let mut cluster = led(Cluster::of_voters(5, &[], Config::default()));
    for (minority, majority) in [(1, 3), (1, 4), (1, 5), (2, 3), (2, 4), (2, 5)] {
        cluster.cut(minority, majority);
    }
    stall(&mut cluster, &[1, 2]);
    let late = cluster.propose(1, "stamped after the stall").unwrap();
    cluster.settle();
    assert_eq!(cluster.raft(2).last(), late);
    [3, 4, 5].into_iter().for_each(|id| cluster.pause(id, false));
    let successor = cluster.elect_but(1).unwrap();
    let deadline = Deadline::set(&mut cluster, successor);
    cluster.heal();
    cluster.run(500);
    deadline.check_under(&mut cluster, 2);
}

#[test]
fn t1_a_restarted_server_does_not_keep_the_time_of_an_entry_that_is_replaced() {
    let mut cluster = three();
    cluster.isolate(1);
    stall(&mut cluster, &[1]);
    let late = cluster.propose(1, "stamped after the stall").unwrap();
    cluster.settle();
    cluster.stop(1);
    cluster.restart(1);
    assert_eq!(cluster.raft(1).last(), late);
    [2, 3].into_iter().for_each(|id| cluster.pause(id, false));
    let successor = cluster.elect_but(1).unwrap();
    let deadline = Deadline::set(&mut cluster, successor);
    cluster.heal();
    cluster.run(500);
    deadline.check_under(&mut cluster, 1);
}
