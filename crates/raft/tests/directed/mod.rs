//! Handwritten scenarios that random runs rarely produce. If the Raft implementation has the bug that a
//! scenario targets, the cluster's checker reports the violation.

mod damage;
mod leadership;

use atomix_protocol::{HardState, Index, ServerId, Term};
use atomix_raft::Config;

use crate::support::Cluster;
use crate::support::text::entries;

/// Returns voters whose logs have entries of these terms.
fn cluster(voters: u64, config: Config, terms: &[(u64, &[u64])]) -> Cluster {
    let mut cluster = Cluster::of_voters(voters, &[], config);
    for (id, terms) in terms {
        let term = terms.last().copied().unwrap_or(0);
        cluster.prepare(*id, HardState { term: Term(term), voted_for: None }, entries(terms));
    }
    cluster
}

/// Figure 8 of the Raft paper. An entry of an earlier term is on a majority and is overwritten later. A
/// leader must not commit it by counting copies.
#[test]
fn figure_8() {
    let config = Config { append_bytes: 1, ..Config::default() };
    let mut cluster = cluster(5, config, &[(1, &[1]), (2, &[1]), (3, &[1]), (4, &[1]), (5, &[1])]);
    // (a) Server 1 leads term 2 and replicates index 2 only to server 2.
    cluster.elect_by(1, &[2, 3, 4]);
    cluster.persist(1);
    cluster.exchange(1, 2);
    // (b) Server 1 crashes. Server 5 leads term 3 and writes another entry at index 2.
    cluster.crash(1, 0);
    cluster.elect_by(5, &[3, 4]);
    cluster.persist(5);
    // (c) Server 5 crashes. Server 1 leads term 4 and replicates its old entry to a majority.
    cluster.crash(5, 0);
    cluster.restart(1);
    cluster.elect_by(1, &[2, 3, 4]);
    cluster.deliver_link(1, 2);
    cluster.deliver_link(2, 1);
    (0..2).for_each(|_| cluster.exchange(1, 3));
    let leader = cluster.raft(1);
    let on_majority =
        leader.stats().old_term_entry_on_majority_uncommitted > 0 || leader.commit_index() >= Index(2);
    assert!(on_majority && leader.entry_term(Index(2)) == Some(Term(2)), "the old entry is on a majority");
    // (d) Server 1 crashes. Server 5 leads term 5 and overwrites index 2 everywhere.
    cluster.crash(1, 0);
    cluster.restart(5);
    cluster.elect_by(5, &[3, 4]);
    cluster.settle();
    assert_eq!(cluster.raft(3).entry_term(Index(2)), Some(Term(3)));
}

/// A follower has uncommitted entries at the end of its log. A heartbeat brings a higher commit index, but
/// does not confirm these entries. The follower must not commit them.
#[test]
fn a_follower_commits_only_entries_that_its_leader_has_confirmed() {
    let config = Config { log_memory_bytes: 1, ..Config::default() };
    let mut cluster = cluster(3, config, &[(1, &[1]), (2, &[1, 1, 1]), (3, &[1])]);
    // Server 1 leads term 2 and commits indexes 2 and 3 with server 3. Server 2 has other entries there and
    // receives no message.
    cluster.elect_by(1, &[3]);
    cluster.cut(1, 2);
    cluster.settle();
    let proposed = cluster.propose(1, "x").unwrap();
    cluster.settle();
    assert_eq!(cluster.raft(1).commit_index(), proposed.index);
    // Server 1 compacts its log, so server 2 needs a snapshot. The snapshot is lost, but heartbeats arrive.
    cluster.snapshot(1);
    cluster.tick_one(1);
    cluster.heal();
    cluster.tick_one(1);
    cluster.exchange(1, 2);
    let follower = cluster.raft(2);
    assert_eq!(follower.leader(), Some(ServerId(1)), "server 2 has heard a heartbeat");
    assert!(follower.snapshot_index() < proposed.index, "and has no snapshot");
    // Finally the snapshot arrives, and all logs agree.
    for _ in 0..20 {
        cluster.tick_one(1);
        cluster.settle();
    }
    assert!(cluster.agreed().is_some());
}

/// A leader gets an acknowledgement from an earlier term. The acknowledged entries were overwritten since.
/// The acknowledgement must not count.
#[test]
fn an_acknowledgement_of_an_earlier_term_does_not_count() {
    let propose = |cluster: &mut Cluster| (0..4).for_each(|_| assert!(cluster.propose(1, "x").is_ok()));
    let mut cluster = cluster(5, Config::default(), &[(1, &[1]), (2, &[1]), (3, &[1]), (4, &[1]), (5, &[1])]);
    // Server 1 leads term 2. Only server 2 stores its entries. The acknowledgement of server 2 is delayed.
    cluster.elect_by(1, &[2, 3, 4]);
    cluster.exchange(1, 2);
    propose(&mut cluster);
    for _ in 0..2 {
        cluster.persist(1);
        cluster.deliver_link(1, 2);
        cluster.persist(2);
    }
    (3..=5).for_each(|other| cluster.drop_link(1, other));
    let late = cluster.raft(2).durable_index();
    // Server 5 leads term 3 and overwrites them.
    cluster.elect_by(5, &[3, 4]);
    for _ in 0..4 {
        cluster.persist(5);
        for other in [1, 2] {
            cluster.exchange(5, other);
        }
    }
    let cut = cluster.raft(2).last();
    // Server 1 leads term 4. Only server 3 has its entries. Now the acknowledgement of term 2 arrives.
    cluster.elect_by(1, &[3, 4]);
    propose(&mut cluster);
    (0..3).for_each(|_| cluster.persist(1));
    (0..3).for_each(|_| cluster.exchange(1, 3));
    let leader = cluster.raft(1);
    assert!(cut.term == Term(3) && cut.index < late, "server 2 lacks what it has acknowledged");
    assert!(leader.commit_index() < late && late <= leader.durable_index(), "the late answer would commit");
    cluster.deliver_link(2, 1);
    cluster.settle();
}

/// Server 2 has voted for server 1 in term 1. A pre-vote request of server 4 must not clear that vote.
/// Otherwise server 2 also votes for server 3, and term 1 has two leaders (canonical/raft PR 247).
#[test]
fn pre_vote_keeps_the_vote() {
    let mut cluster = cluster(5, Config::default(), &[]);
    // Server 1 and server 3 both win the pre-vote for term 1.
    for (candidate, voters) in [(3, [2, 5]), (1, [2, 4])] {
        cluster.campaign(candidate);
        for voter in voters {
            cluster.deliver_link(candidate, voter);
            cluster.deliver_link(voter, candidate);
        }
        cluster.persist(candidate);
    }
    // Server 1 wins the votes of server 2 and server 4. No other server learns of it.
    for voter in [2, 4] {
        cluster.exchange(1, voter);
    }
    assert_eq!(cluster.leader(), Some(1));
    cluster.all().into_iter().for_each(|other| cluster.drop_link(1, other));
    cluster.campaign(4);
    cluster.deliver_link(4, 2);
    // The vote requests of server 3 for term 1 arrive late.
    for voter in [2, 5] {
        cluster.deliver_link(3, voter);
        cluster.persist(voter);
        cluster.persist(voter);
        cluster.deliver_link(voter, 3);
    }
}

/// A newer snapshot interrupts a transfer. The receiver's file still has chunks of the old snapshot. The
/// receiver must not append the new chunks to them.
#[test]
fn chunk_after_a_stale_one() {
    let config = Config { log_memory_bytes: 1, snapshot_chunk_bytes: 2, ..Config::default() };
    let mut cluster = cluster(3, config, &[]);
    cluster.elect_by(1, &[2]);
    cluster.settle();
    cluster.isolate(3);
    let write = |cluster: &mut Cluster, command: &str| {
        cluster.propose(1, command).unwrap();
        cluster.settle();
    };
    (0..4).for_each(|_| write(&mut cluster, "first"));
    cluster.snapshot(1);
    cluster.heal();
    for _ in 0..6 {
        if cluster.raft(3).is_installing() {
            break;
        }
        cluster.tick_one(1);
        (0..2).for_each(|_| cluster.exchange(1, 3));
    }
    let last = cluster.raft(1).snapshot_index();
    assert!(cluster.raft(3).is_installing());
    cluster.isolate(3);
    write(&mut cluster, "second");
    cluster.snapshot(1);
    cluster.heal();
    for _ in 0..40 {
        cluster.tick_one(1);
        cluster.settle();
    }
    assert!(cluster.raft(3).snapshot_index() > last, "the newer snapshot is installed");
    assert!(cluster.agreed().is_some());
}
