//! Handwritten scenarios for leases and hung disks.

use std::time::Duration;

use atomix_raft::Config;

use crate::support::{Cluster, Settings};

/// The leader's clock is slow, and those of the followers are fast, within the allowed drift. The leader is
/// cut off, and the others elect a new one. The old leader still answers reads by its lease. Its lease must
/// be shorter than the followers' promises (sofastack/sofa-jraft#26, #34).
#[test]
fn a_lease_ends_before_its_promises() {
    let config = Config { promise: Duration::from_millis(300), drift_ppm: 200_000, ..Config::default() };
    (1..=5).for_each(|seed| cut_off(config.clone(), [80, 120, 120], seed));
}

/// As before, but the clocks agree, and all links of the leader close. The followers must keep their promises
/// even then. Otherwise a new leader is elected within milliseconds.
#[test]
fn a_closed_link_lifts_no_promise() {
    let config = Config { promise: Duration::from_millis(300), ..Config::default() };
    (1..=5).for_each(|seed| cut_off(config.clone(), [100; 3], seed));
}

/// With some seeds, the election ends only after the lease. So each test runs several.
fn cut_off(config: Config, rates: [u64; 3], seed: u64) {
    let mut cluster = Cluster::new(Settings { config, seed, ..Settings::default() });
    for (id, rate) in (1..).zip(rates) {
        cluster.crash(id, 0);
        cluster.server_mut(id).rate = rate;
        cluster.restart(id);
    }
    cluster.elect_first(1);
    cluster.run(500);
    cluster.isolate(1);
    [2, 3].into_iter().for_each(|other| cluster.close(1, other));
    let mut by_lease = 0;
    for _ in 0..1_000 {
        cluster.run(1);
        let next = cluster.leader().filter(|leader| *leader != 1);
        if next.is_some_and(|next| cluster.raft(next).is_established()) {
            let _ = next.map(|next| cluster.propose(next, "command"));
        }
        by_lease += u64::from(cluster.raft(1).lease_holds(cluster.local(1)));
        let _ = cluster.read_next(1);
    }
    assert!(by_lease >= 50, "only {by_lease} reads by lease");
    assert!(matches!(cluster.leader(), Some(2 | 3)));
}

/// Followers answer a heartbeat of the leader, which is paused. Meanwhile another leader is elected and
/// commits an entry. The old leader wakes up, gets a read, and receives the old answers. They must not
/// confirm the read (etcd-io/etcd#20418, etcd-io/raft#397).
#[test]
fn old_answers_confirm_no_read() {
    let mut cluster = Cluster::of_voters(3, &[], Config::default());
    cluster.elect_first(1);
    cluster.run(500);
    for other in [2, 3] {
        cluster.hold(other, 1);
    }
    cluster.run(60);
    cluster.pause(1, true);
    let next = cluster.elect_but(1).expect("another leader");
    cluster.propose(next, "command").unwrap();
    cluster.run(5);
    for other in [2, 3] {
        cluster.cut(1, other);
    }
    cluster.pause(1, false);
    cluster.read_next(1).unwrap();
    for other in [2, 3] {
        cluster.release(other, 1);
    }
}

/// The leader's disk hangs. At first the leader commits with the copies of the others. Then its memory is
/// full, and it takes no more commands. It must hand over leadership (hashicorp/raft#503, #612, #666).
#[test]
fn a_leader_whose_disk_hangs_gives_way() {
    let config = Config { log_memory_bytes: 4_096, ..Config::default() };
    let mut cluster = Cluster::of_voters(3, &[], config);
    cluster.elect_first(1);
    cluster.hang(1, true);
    let mut before = cluster.committed();
    for second in 0..5 {
        for _ in 0..200 {
            cluster.run(5);
            let Some(leader) = cluster.leader() else { continue };
            // The leader refuses commands when its memory is full.
            let _ = cluster.propose(leader, "command");
        }
        let after = cluster.committed();
        assert!(second <= 1 || after > before, "nothing commits, though two disks of three work");
        before = after;
    }
}
