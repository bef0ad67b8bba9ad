//! Handwritten scenarios in which disks fail or lose acknowledged entries.

use atomix_protocol::Index;
use atomix_raft::Role;

use crate::support::{Cluster, Settings};

/// Server 1 and server 2 commit entries that server 3 lacks. Server 2 loses its copy and restarts twice. It
/// must still not vote. Otherwise server 3 wins when server 1 is down, and committed entries are lost.
#[test]
fn a_vote_that_was_lost_with_the_log() {
    let mut cluster = Cluster::new(Settings::default());
    cluster.elect_by(1, &[2, 3]);
    cluster.settle();
    cluster.isolate(3);
    for command in ["first", "second"] {
        cluster.propose(1, command).unwrap();
        cluster.settle();
    }
    let committed = cluster.raft(1).commit_index();
    cluster.crash(2, 0);
    assert!(committed == Index(3) && cluster.server_mut(2).damage(Index(1)), "S2 loses what is committed");
    cluster.crash(1, 0);
    cluster.restart(2);
    cluster.crash(2, 0);
    cluster.restart(2);
    cluster.heal();
    cluster.run(3_000);
    assert!(cluster.leader().is_none(), "nobody leads while S1 is away");
    cluster.restart(1);
    cluster.run(3_000);
    assert!(cluster.leader() == Some(1), "S1 leads again");
    assert!(!cluster.server(2).is_damaged(), "S2 is repaired");
    // Server 2 votes again, so server 2 and server 3 are a majority.
    cluster.crash(1, 0);
    cluster.run(3_000);
    assert!(cluster.leader().is_some_and(|leader| leader != 1), "S2 votes again");
}

/// The disk of the leader server 1 refuses an entry, and its process ends. Server 2 has the entry. After a
/// restart, server 1 must not lead on in the same term. It would give the index of that entry to another one.
#[test]
fn a_term_ends_with_its_leader() {
    let mut cluster = Cluster::new(Settings::default());
    cluster.elect_by(1, &[2, 3]);
    cluster.settle();
    let term = cluster.raft(1).term();
    let refused = cluster.propose(1, "refused").unwrap();
    cluster.exchange(1, 2);
    assert!(cluster.raft(2).last() == refused, "S2 has the entry");
    cluster.crash(1, 0);
    cluster.restart(1);
    cluster.isolate(2);
    cluster.run(20);
    let led_on = cluster.raft(1).role() == Role::Leader && cluster.raft(1).term() == term;
    if led_on {
        cluster.propose(1, "another").unwrap();
        cluster.settle();
    }
    cluster.heal();
    cluster.run(3_000);
    let raft = cluster.leader().map(|leader| cluster.raft(leader));
    assert!(raft.is_some_and(|raft| raft.term() > term), "a later term has a leader");
}
