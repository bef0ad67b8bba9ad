//! Tests permanent disk failures. A leader whose disk fails sends one last message, which tells another voter
//! to campaign.

use std::time::Duration;

use atomix_protocol::peer::{AppendEntriesReply, PeerMessage, TimeoutNow};
use atomix_protocol::{Index, Term};
use atomix_raft::Config;

use crate::support::words::*;
use crate::support::{Cluster, Machine};

/// Returns a leader of term 1. Entry 2 is durable, and its disk has not written entry 3. Servers 2 and 3 sent
/// these replies, so at least entry 2 is committed.
fn leader(two: PeerMessage, three: PeerMessage) -> Machine {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.persist();
    machine.hear(2, durable(1, 1, 1));
    machine.hear(3, durable(1, 1, 1));
    machine.propose(b"durable");
    machine.persist();
    machine.propose(b"refused");
    machine.hear(2, two);
    machine.hear(3, three);
    assert!(machine.raft.durable_index() == Index(2) && machine.raft.commit_index() >= Index(2));
    machine
}

fn says(index: u64, abstains: bool) -> PeerMessage {
    let PeerMessage::AppendEntriesReply(reply) = durable(1, 1, index) else { unreachable!() };
    PeerMessage::AppendEntriesReply(AppendEntriesReply { abstains, ..reply })
}

#[test]
fn d5_the_voter_with_the_furthest_log_is_told_to_campaign() {
    for (two, three, expected) in [
        (says(2, false), says(1, false), Some(2)),
        (says(2, false), says(3, false), Some(3)),
        (says(2, true), says(1, false), None), // server 2 repairs its log, and server 3 lacks a committed entry
        (says(3, true), says(2, false), Some(3)),
    ] {
        let machine = leader(two, three);
        let round = machine.raft.round();
        let told = machine.raft.abdicate(machine.now);
        let timeout = PeerMessage::TimeoutNow(TimeoutNow { term: Term(1), round });
        assert_eq!(told, expected.map(|to| (server(to), timeout)));
    }
}

#[test]
fn d5_a_follower_or_a_sole_leader_sends_no_last_message() {
    let follower = Machine::follower(1, &[1]);
    assert_eq!(follower.raft.abdicate(follower.now), None);
    let alone = Machine::leader(Config::default(), 1, 0, 0, &[]);
    assert_eq!(alone.raft.abdicate(alone.now), None);
    let mut silent = leader(says(2, false), says(2, false));
    silent.now = silent.now + Duration::from_millis(310);
    assert_eq!(silent.raft.abdicate(silent.now), None, "no server has answered for a long time");
}

/// Two simultaneous candidates would only split the votes.
#[test]
fn d5_a_failed_leader_names_no_second_successor() {
    let mut machine = leader(says(3, false), says(3, false));
    machine.raft.transfer(machine.now, Some(server(3))).unwrap();
    assert_eq!(machine.raft.abdicate(machine.now), None);
}

/// The chosen successor wins, although the old leader does not vote.
#[test]
fn d5_a_last_word_is_enough() {
    for (leases, behind) in [(0, 0), (300, 0), (0, 2), (300, 3)] {
        let config = Config { promise: Duration::from_millis(leases), ..Config::default() };
        let mut cluster = Cluster::of_voters(3, &[], config);
        cluster.elect_first(1);
        cluster.run(500);
        // A voter with a shorter log gets no TimeoutNow.
        if behind > 0 {
            cluster.hold(1, behind);
        }
        cluster.propose(1, "command").unwrap();
        cluster.run(100);
        cluster.fail(1);
        cluster.run(5);
        let heir = if behind == 2 { 3 } else { 2 };
        assert_eq!(cluster.leader(), Some(heir), "{leases} {behind}");
    }
}
