//! Handwritten scenarios for membership changes that went wrong in other projects.

use atomix_protocol::change::ChangeRefused;

use super::*;

/// Two of three voters are replaced, and are cut off before they learn of it. The remaining servers are a
/// majority of all five, but not of the old three (microsoft/CCF#3948, fault M2).
#[test]
fn majority_of_both_sides_together() {
    let mut cluster = led_by_1(3, 2);
    let mut asked = make(&cluster, 1, &[(4, MemberKind::Voter), (5, MemberKind::Voter)]);
    asked.remove = vec![server(2), server(3)];
    cluster.isolate(2);
    cluster.isolate(3);
    let begun = cluster.change(1, &asked).unwrap();
    cluster.settle();
    let leader = cluster.raft(1);
    assert!(leader.commit_index() < begun.index, "the old voters were not asked");
    // The two servers are connected again, and the change completes.
    cluster.heal();
    cluster.run(1_000);
    assert_eq!(voters(in_use(&cluster, 4)), [1, 4, 5], "the change never ended");
}

/// A new leader is asked for a change before it has committed an entry of its term. It can't know yet which
/// changes earlier leaders have begun (Ongaro 2015, §4.1).
#[test]
fn change_before_the_own_entry() {
    let mut cluster = led_by_1(3, 1);
    cluster.elect_by(2, &[1, 3]);
    // Both followers answer. Only the leader has stored its entry.
    cluster.persist(2);
    for voter in [1, 3] {
        cluster.deliver_link(2, voter);
        cluster.deliver_link(voter, 2);
    }
    let leader = cluster.raft(2);
    assert!(leader.commit_index() < leader.last().index, "the leader's entry is committed");
    let mut asked = unchanged(&cluster, 2);
    asked.set_priority.push((server(3), 7));
    let refused = cluster.change(2, &asked);
    assert!(refused == Err(ChangeRefused::NotEstablished), "the change was not refused");
    cluster.run(200);
    let taken = cluster.change(2, &asked);
    cluster.run(200);
    assert!(taken.is_ok(), "the change was refused for good");
}

/// A follower is disconnected while the configuration changes and the log is compacted. The snapshot must
/// bring the new configuration (databendlabs/openraft#1808).
#[test]
fn configuration_in_a_snapshot() {
    let config = Config { log_memory_bytes: 1, log_tail_bytes: 0, ..Config::default() };
    let mut cluster = led_by_1_with(3, 2, config);
    cluster.isolate(3);
    let mut asked = make(&cluster, 1, &[(4, MemberKind::Voter), (5, MemberKind::Voter)]);
    asked.remove = vec![server(2)];
    let begun = cluster.change(1, &asked).unwrap();
    cluster.run(200);
    cluster.propose(1, "x").unwrap();
    cluster.settle();
    cluster.snapshot(1);
    assert!(cluster.raft(1).snapshot_index() > begun.index, "no snapshot was taken");
    cluster.heal();
    cluster.run(500);
    assert!(cluster.raft(3).stats().snapshot_installed == 1, "no snapshot was installed");
    let used = cluster.raft(3).configuration();
    assert!(*used == *cluster.raft(1).configuration(), "the configuration is another");
}

/// All learners have an entry, and no voter but the leader has it. The entry must not be committed
/// (atomix/copycat PR 155).
#[test]
fn learners_alone_commit_nothing() {
    let mut cluster = led_by_1(3, 2);
    cluster.isolate(2);
    cluster.isolate(3);
    let proposed = cluster.propose(1, "x").unwrap();
    cluster.settle();
    assert!(cluster.raft(4).last() == proposed, "the learners hold nothing");
    assert!(cluster.raft(1).commit_index() < proposed.index, "it is committed");
    cluster.heal();
    cluster.run(1_500);
}
