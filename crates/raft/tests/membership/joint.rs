//! Tests joint consensus (§4.3). Until a change is complete, each decision needs a quorum of both the old
//! voters and the new voters.

use MemberKind::{Learner, Leaving, Voter};
use atomix_protocol::change::Tolerance;
use atomix_protocol::{EntryKind, Index, MemberKind};

use super::*;

// Rule: R7
#[test]
fn voters_change_through_a_joint_configuration() {
    let mut cluster = led_by_1(3, 1);
    let change = Change { set_kind: vec![(server(4), Voter)], ..remove(&cluster, 1, &[3]) };
    let begun = cluster.change(1, &change).unwrap();
    let joint = in_use(&cluster, 1).clone();
    assert_eq!(kinds(&joint), [(1, Voter), (2, Voter), (3, Leaving), (4, Voter)]);
    assert_eq!(joint.outgoing_voters, Some([1, 2, 3].map(server).to_vec()));
    assert_eq!((joint.index, cluster.raft(1).is_change_pending()), (begun.index, true));
    cluster.run(200);
    for id in [1, 2, 4] {
        assert_eq!(kinds(in_use(&cluster, id)), [(1, Voter), (2, Voter), (4, Voter)]);
        assert_eq!(
            (in_use(&cluster, id).index, &in_use(&cluster, id).outgoing_voters),
            (begun.index.next(), &None)
        );
        assert!(!cluster.raft(id).is_change_pending());
    }
    assert_eq!(cluster.raft(1).stats().learner_promoted, 1);
    assert!(cluster.raft(1).stats().committed_while_joint > 0);
}

#[test]
fn what_leaves_the_voters_alone_takes_one_entry() {
    let mut cluster = led_by_1(3, 1);
    let change = Change { set_priority: vec![(server(2), 3)], ..remove(&cluster, 1, &[4]) };
    let begun = complete(&mut cluster, &change);
    for id in 1..=3 {
        let used = in_use(&cluster, id);
        assert_eq!((used.index, used.member(server(2)).unwrap().priority), (begun.index, 3));
        assert_eq!((used.member(server(4)), &used.outgoing_voters), (None, &None));
    }
    assert_eq!(cluster.raft(1).last().index, begun.index);
}

#[test]
fn a_change_is_told_once_and_in_order() {
    let mut cluster = led_by_1(3, 1);
    let promoted = make(&cluster, 1, &[(4, Voter)]);
    let first = complete(&mut cluster, &promoted).index;
    let removed = remove(&cluster, 1, &[4]);
    let second = complete(&mut cluster, &removed).index;
    let told = [first, first.next(), second, second.next()];
    for id in 1..=3 {
        assert_eq!(cluster.server(id).followed, told, "{id}");
        assert_eq!(cluster.raft(id).committed_configuration(), in_use(&cluster, id));
    }
    // After a restart, only configurations newer than the stored one are reported.
    cluster.crash(3, 0);
    let again = add(&cluster, 1, Learner);
    let third = complete(&mut cluster, &again).index;
    cluster.restart(3);
    assert!(committed(&cluster, 3) <= second.next());
    cluster.run(700);
    let told = &cluster.server(3).followed;
    assert!(told.last() == Some(&third) && told.windows(2).all(|pair| pair[0] < pair[1]), "{told:?}");
}

/// The latest configuration in the log is in use, committed or not (§4.1).
///
/// Without server 3 among the voters, servers 1 and 2 must both agree. In the joint configuration server 2
/// alone is not enough either.
#[test]
fn the_latest_configuration_counts_at_once() {
    let mut cluster = led_by_1(3, 0);
    let change = remove(&cluster, 1, &[3]);
    let begun = cluster.change(1, &change).unwrap();
    cluster.isolate(2);
    cluster.settle();
    assert!(cluster.raft(1).commit_index() < begun.index, "1 and 3 are a majority of the old side only");
    cluster.heal();
    cluster.run(200);
    assert_eq!(voters(in_use(&cluster, 2)), [1, 2]);
}

/// The leader fails between the joint configuration and the final one (fault M3).
#[test]
fn the_next_leader_completes_a_change() {
    for committed_first in [false, true] {
        let mut cluster = led_by_1(3, 1);
        let change = make(&cluster, 1, &[(4, Voter)]);
        let begun = cluster.change(1, &change).unwrap();
        // All servers hold the joint configuration, and the leader may know that it is committed. The final
        // one reaches no other server.
        (2..=4).for_each(|id| cluster.deliver_link(1, id));
        cluster.all().into_iter().for_each(|id| cluster.persist(id));
        if committed_first {
            (2..=4).for_each(|id| cluster.deliver_link(id, 1));
            assert_eq!(in_use(&cluster, 1).outgoing_voters, None);
        }
        cluster.crash(1, 0);
        cluster.campaign(2);
        cluster.run(700);
        let leader = cluster.leader().unwrap();
        assert_eq!(cluster.raft(leader).stats().change_completed_by_another, 1);
        for id in 2..=4 {
            let used = in_use(&cluster, id);
            assert_eq!((voters(used), &used.outgoing_voters), (vec![1, 2, 3, 4], &None));
            assert!(used.index > begun.index && committed(&cluster, id) == used.index);
        }
        // The new leader completes the change only after an entry of its own term is committed.
        let own = cluster.raft(leader).entry(used_at(&cluster, leader)).unwrap();
        assert_eq!((own.kind, own.id.term), (EntryKind::Configuration, cluster.raft(leader).term()));
        cluster.restart(1);
        cluster.run(700);
        assert!(cluster.agreed().is_some());
    }
}

fn used_at(cluster: &Cluster, id: u64) -> Index {
    in_use(cluster, id).index
}

/// An uncommitted configuration is removed together with conflicting entries (fault M5).
#[test]
fn a_configuration_that_is_overwritten_is_left_again() {
    let mut cluster = led_by_1(3, 1);
    (2..=4).for_each(|id| cluster.cut(1, id));
    let change = make(&cluster, 1, &[(4, Voter)]);
    let begun = cluster.change(1, &change).unwrap();
    cluster.persist(1);
    assert_eq!(voters(in_use(&cluster, 1)), [1, 2, 3, 4]);
    cluster.isolate(1);
    cluster.elect_by(2, &[3]);
    cluster.run(100);
    cluster.propose(2, "over it").unwrap();
    cluster.settle();
    cluster.heal();
    cluster.run(700);
    assert_eq!(cluster.raft(1).stats().configuration_rolled_back, 1);
    assert_eq!((in_use(&cluster, 1).index, committed(&cluster, 1)), (Index(0), Index(0)));
    assert_eq!(voters(in_use(&cluster, 1)), [1, 2, 3]);
    assert!(cluster.agreed().unwrap() >= begun.index);
    // After a restart the configuration in the log is in use until it is overwritten.
    let again = make(&cluster, 2, &[(4, Voter)]);
    complete(&mut cluster, &again);
    assert_eq!(voters(in_use(&cluster, 1)), [1, 2, 3, 4]);
}

#[test]
fn an_uncommitted_configuration_is_in_use_after_a_restart() {
    let mut cluster = led_by_1(3, 1);
    let change = make(&cluster, 1, &[(4, Voter)]);
    let begun = cluster.change(1, &change).unwrap();
    cluster.deliver_link(1, 2);
    cluster.persist(2);
    cluster.crash(2, 0);
    cluster.restart(2);
    assert_eq!((in_use(&cluster, 2).index, committed(&cluster, 2)), (begun.index, Index(0)));
    assert!(in_use(&cluster, 2).outgoing_voters.is_some());
}

#[test]
fn a_plan_says_what_can_be_lost() {
    let mut cluster = led_by_1(3, 2);
    cluster.isolate(3);
    cluster.run(310);
    let tolerance = |voters, quorum, failures, answering| Tolerance { voters, quorum, failures, answering };
    let more = cluster.plan(1, &make(&cluster, 1, &[(4, Voter), (5, Voter)]));
    assert_eq!(more.refused, None);
    assert_eq!(voters(&more.configuration), [1, 2, 3, 4, 5]);
    assert_eq!(more.before, tolerance(3, 2, 1, 2));
    assert_eq!(more.during, Some(tolerance(5, 3, 1, 4)));
    assert_eq!(more.after, tolerance(5, 3, 2, 4));
    let apart = Change { remove: vec![server(2), server(3)], ..make(&cluster, 1, &[(4, Voter), (5, Voter)]) };
    let apart = cluster.plan(1, &apart);
    assert_eq!(apart.during, Some(tolerance(5, 3, 1, 4)), "1 counts on both sides");
    assert_eq!(kinds(&apart.configuration), [(1, Voter), (4, Voter), (5, Voter)]);
    let plain = cluster.plan(1, &remove(&cluster, 1, &[5]));
    assert_eq!((plain.during, plain.after), (None, tolerance(3, 2, 1, 2)));
    assert_eq!(kinds(&plain.configuration)[3..], [(4, Learner)]);
    assert_eq!(cluster.plan(2, &unchanged(&cluster, 2)).before, tolerance(3, 2, 1, 0), "2 does not know");
}

/// Changes of every cluster size by one server, also by the leader itself (fault M17).
#[test]
fn every_size_grows_and_shrinks() {
    for size in 1..=6 {
        let mut cluster = led_by_1(size, 1);
        let change = make(&cluster, 1, &[(size + 1, Voter)]);
        complete(&mut cluster, &change);
        let all: Vec<u64> = (1..=size + 1).collect();
        for id in &all {
            assert_eq!(voters(in_use(&cluster, *id)), all);
        }
        let fewer = remove(&cluster, 1, &[1]);
        complete(&mut cluster, &fewer);
        cluster.run(1_500);
        let leader = cluster.leader().unwrap();
        assert_ne!(leader, 1);
        assert_eq!(voters(in_use(&cluster, leader)), all[1..]);
        cluster.propose(leader, "x").unwrap();
        cluster.run(100);
    }
}

#[test]
fn a_cluster_grows_from_one_voter_to_three_and_back() {
    let mut cluster = led_by_1(1, 0);
    let (two, three) = (join(&mut cluster, Learner), join(&mut cluster, Learner));
    assert_eq!((two, three), (2, 3));
    let both = make(&cluster, 1, &[(2, Voter), (3, Voter)]);
    complete(&mut cluster, &both);
    assert_eq!(voters(in_use(&cluster, 3)), [1, 2, 3]);
    cluster.propose(1, "x").unwrap();
    let back = remove(&cluster, 1, &[2, 3]);
    complete(&mut cluster, &back);
    assert_eq!(voters(in_use(&cluster, 1)), [1]);
    let alone = cluster.propose(1, "y").unwrap();
    cluster.settle();
    assert_eq!(cluster.raft(1).commit_index(), alone.index);
}
