//! Tests how a leader learns that disks are full, and how leadership moves to a server with free space.

use atomix_protocol::Index;
use atomix_protocol::peer::{AppendEntriesReply, PeerMessage};
use atomix_raft::{Config, Input, Refused};

use crate::support::words::*;
use crate::support::{Cluster, Machine};

/// Runs three servers with these priorities for a while, under server 1. These disks are full.
fn led(priorities: &[u8], full: &[u64]) -> Cluster {
    let mut cluster = Cluster::of_voters(3, priorities, Config::default());
    cluster.elect_first(1);
    cluster.run(1_000);
    for id in full {
        cluster.input(*id, Input::Room(false));
        cluster.run(300);
    }
    cluster
}

#[test]
fn d5_a_server_says_whether_its_disk_has_room() {
    let mut machine = Machine::follower(1, &[]);
    let room =
        |machine: &mut Machine| append_replies(&machine.hear(2, append(1, id(0, 0), vec![], 0)))[0].room;
    machine.persist();
    assert!(room(&mut machine));
    machine.input(Input::Room(false));
    assert!(!room(&mut machine));
    machine.input(Input::Room(true));
    assert!(room(&mut machine));
}

#[test]
fn d5_a_leader_without_room_gives_way_to_a_voter_that_has_it() {
    // priorities, full disks, expected leader
    for (priorities, full, expected) in [
        (&[0, 0, 0][..], &[1][..], 2),
        (&[0, 0, 7], &[1], 3),
        (&[9, 0, 0], &[1], 2), // the priority of a server with a full disk does not count
        (&[0, 7, 0], &[2, 1], 3),
        (&[0, 0, 0], &[3, 2, 1], 1),
        (&[0, 9, 0], &[2], 1),
    ] {
        let mut cluster = led(priorities, full);
        assert_eq!(cluster.leader(), Some(expected), "priorities {priorities:?}, full {full:?}");
        cluster.run(30_000);
        assert_eq!(cluster.leader(), Some(expected), "{priorities:?}, {full:?}: and it stays so");
        assert_eq!(cluster.failed_transfers, []);
    }
}

#[test]
fn d5_a_leader_that_finds_nobody_with_room_goes_on_and_so_do_its_own_entries() {
    let mut cluster = led(&[], &[3, 2, 1]);
    let term = cluster.raft(1).term();
    // Only the caller knows which entries it should refuse when the disk is full.
    assert!(cluster.propose(1, "command").is_ok());
    cluster.run(10_000);
    assert_eq!((cluster.leader(), cluster.raft(1).term()), (Some(1), term));
    cluster.input(2, Input::Room(true));
    cluster.run(300);
    assert_eq!(cluster.leader(), Some(2), "server 2 has free disk space again");
    cluster.input(1, Input::Room(true));
    cluster.run(30_000);
    assert_eq!(cluster.leader(), Some(2), "free space on the old leader does not move leadership back");
}

/// Between two attempts there is a pause, so that disks with changing free space do not move leadership
/// around.
#[test]
fn d5_full_disks_do_not_pass_leadership_around() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.persist();
    let mut begun = Vec::new();
    for beat in 0..1_000 {
        machine.pass(50);
        while machine.write.is_some() {
            machine.persist();
        }
        for follower in [2, 3] {
            let round = machine.raft.round().0;
            let last = machine.raft.last().index.0;
            machine.hear(follower, durable(1, round, last));
        }
        machine.input(Input::Room(beat % 2 == 0));
        begun.push(machine.raft.stats().full_hand_over);
    }
    assert_eq!(begun.last(), Some(&5), "five attempts in fifty seconds, since no successor is elected");
}

/// A leader that hands over refuses commands, also with a full disk. Clients retry.
#[test]
fn d5_nothing_is_taken_while_a_leader_with_room_is_sought() {
    let mut cluster = led(&[], &[]);
    cluster.hang(3, true);
    cluster.hang(2, true);
    cluster.propose(1, "command").unwrap();
    cluster.input(1, Input::Room(false));
    assert_eq!(cluster.propose(1, "command"), Err(Refused::HandingOver));
}

/// A voter that lacks committed entries could not win an election.
#[test]
fn d5_a_full_leader_transfers_only_to_a_voter_that_has_caught_up() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.persist();
    let answer = |room: bool, index: u64| {
        let PeerMessage::AppendEntriesReply(reply) = durable(1, 2, index) else { unreachable!() };
        PeerMessage::AppendEntriesReply(AppendEntriesReply { room, ..reply })
    };
    for _ in 0..14 {
        machine.pass(50);
        machine.hear(2, answer(false, 1));
        machine.hear(3, answer(true, 0));
    }
    assert_eq!(machine.raft.commit_index(), Index(1));
    machine.input(Input::Room(false));
    assert!(!machine.raft.is_handing_over());
    machine.hear(3, answer(true, 1));
    machine.pass(50);
    assert!(machine.raft.is_handing_over());
}

/// A cluster needs a leader even if no disk has space for entries. Term and vote need no free space.
#[test]
fn d5_a_vote_is_given_while_entries_wait_for_room() {
    let mut machine = Machine::follower(1, &[]);
    machine.hear(2, append(1, id(0, 0), vec![entry(1, 1)], 0));
    let (token, batch) = machine.write.take().expect("an entry");
    assert_eq!(batch.entries.len(), 1);
    machine.input(Input::NotWritten { token });
    assert!(machine.write.is_none(), "the refused write is not repeated at once");
    machine.pass(3_000);
    machine.hear(3, request_vote(2, id(1, 1)));
    let (_, batch) = machine.write.as_ref().expect("term and vote");
    assert!(batch.entries.is_empty() && batch.hard_state.is_some(), "{batch:?}");
    assert_eq!(vote(&machine.persist()), Some(true));
    // Each report about free space, positive or negative, allows another attempt.
    assert!(machine.write.is_none());
    machine.input(Input::Room(false));
    let (_, batch) = machine.write.as_ref().expect("the entry");
    assert_eq!((batch.entries.len(), batch.hard_state), (1, None));
    machine.persist();
    assert_eq!(machine.raft.durable_index(), Index(1));
}

/// Followers with free space commit entries for which the leader's own disk has none.
#[test]
fn d5_a_leader_whose_entries_wait_for_room_goes_on() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    let (token, _) = machine.write.take().expect("its first entry");
    machine.input(Input::NotWritten { token });
    let round = machine.raft.round().0;
    machine.hear(2, durable(1, round, 1));
    assert_eq!(machine.raft.commit_index(), Index(0), "the leader's own copy does not count");
    machine.hear(3, durable(1, round, 1));
    assert_eq!(machine.raft.commit_index(), Index(1));
    assert_eq!(machine.raft.durable_index(), Index(0));
    machine.input(Input::Room(true));
    machine.persist();
    assert_eq!(machine.raft.durable_index(), Index(1));
}

/// Under load, the server with the full disk may answer first.
#[test]
fn d5_a_new_leader_takes_commands_before_all_have_said_whether_they_have_room() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.persist();
    let PeerMessage::AppendEntriesReply(reply) = durable(1, 2, 1) else { unreachable!() };
    let full = PeerMessage::AppendEntriesReply(AppendEntriesReply { room: false, ..reply });
    machine.hear(2, full.clone());
    assert!(!machine.raft.lacks_room(machine.now));
    let (_, longest) = Config::default().election_timeout;
    let beats = longest.as_millis() as u64 / 50 + 1;
    for _ in 0..beats {
        machine.pass(50);
        machine.hear(2, full.clone());
    }
    assert!(machine.raft.lacks_room(machine.now), "server 3 does not answer");
    machine.hear(3, durable(1, 2, 1));
    assert!(!machine.raft.lacks_room(machine.now));
}

/// Both ways to lose the leader: the link closes, or heartbeats are missing.
#[test]
fn d5_a_server_without_room_lets_the_others_lead() {
    for gone in [Cluster::stop, Cluster::isolate] {
        for case in 0..12 {
            let full = 2 + case % 2;
            let mut cluster = led(&[], &[full]);
            cluster.run(case * 150);
            gone(&mut cluster, 1);
            assert_eq!(cluster.elect_but(1), Some(5 - full), "case {case}");
            assert_eq!(
                cluster.raft(full).stats().full_hand_over,
                0,
                "case {case}: the server with the full disk never led"
            );
        }
    }
}
