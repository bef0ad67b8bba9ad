//! Tests full disks (D5): which server accepts commands, which requests are rejected, and what keeps working.

use std::time::Duration;

use atomix_engine::{Input, Notice, Output, Recovered};
use atomix_protocol::MemberKind;
use atomix_protocol::client::Consistency;
use atomix_session::SessionState;
use bytes::Bytes;

use crate::support::single_server::{SingleServer, address};
use crate::support::world::World;

const FULL: &str = "not done: the servers' disks are full";

fn formed() -> World {
    let mut world = World::formed(3);
    world.until("one cluster", |world| (0..3).all(|server| world.status(server).leader.is_some()));
    world.run(Duration::from_secs(1));
    world
}

fn fill(world: &mut World, servers: &[usize], room: bool) {
    for server in servers {
        world.step(*server, Input::Room(room));
    }
}

/// Fills all three disks, those of the followers first. Each follower has time to report it.
fn fill_all(world: &mut World) -> usize {
    let leader = world.leader().expect("one");
    fill(world, &[(leader + 1) % 3, (leader + 2) % 3], false);
    world.run(Duration::from_millis(200));
    fill(world, &[leader], false);
    world.run(Duration::from_millis(200));
    assert_eq!(world.leader(), Some(leader));
    leader
}

/// A quorum has room again, and the leader knows it.
fn empty_two(world: &mut World, leader: usize) {
    fill(world, &[leader, (leader + 1) % 3], true);
    world.run(Duration::from_millis(200));
}

#[test]
fn d5_commands_go_to_a_server_with_room() {
    let mut world = formed();
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    let leader = world.leader().expect("one");
    fill(&mut world, &[leader], false);
    for number in 2..=20 {
        assert_eq!(world.write(client, "more"), number.to_string());
    }
    assert_ne!(world.leader(), Some(leader));
    assert!((0..3).all(|server| world.engine(server).stats().not_logged == 0), "none was refused");
    let status = world.status(leader);
    assert!(status.full && status.notice.contains("the disk is full"), "{}", status.notice);
    assert!(!world.status((leader + 2) % 3).full);
    assert!(world.servers[leader].notices.contains(&Notice::Full(true)));
}

/// Commands of the third server may not use the reserve of the other two. Without it, no leader could begin
/// its term.
#[test]
fn d5_a_leader_with_room_takes_no_commands_that_nobody_else_has_room_for() {
    let mut world = formed();
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    let leader = world.leader().expect("one");
    fill(&mut world, &[(leader + 1) % 3, (leader + 2) % 3], false);
    world.run(Duration::from_millis(200));
    assert_eq!(world.write(client, "b"), FULL);
    assert_eq!(world.read(client, Consistency::Linearizable), "a");
    let status = world.status(leader);
    assert!(!status.full && status.notice.contains("the cluster rejects writes"), "{}", status.notice);
    fill(&mut world, &[(leader + 2) % 3], true);
    world.run(Duration::from_millis(200));
    assert_eq!((world.write(client, "c"), world.leader()), ("2".into(), Some(leader)));
    assert_eq!(world.status(leader).notice, "");
}

#[test]
fn d5_where_none_has_room_commands_are_refused_and_reads_are_not() {
    let mut world = formed();
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    let leader = fill_all(&mut world);
    let before = world.status(leader).last_index;
    for _ in 0..5 {
        assert_eq!(world.write(client, "b"), FULL);
    }
    assert_eq!(world.read(client, Consistency::Linearizable), "a");
    assert_eq!(world.engine(leader).stats().full_refused, 5);
    let notice = world.status(leader).notice;
    assert!(notice.contains("the cluster rejects writes"), "{notice}");
    assert_eq!(world.status(leader).last_index.since(before), 5, "a skip for each, and nothing else");
    // The cluster recovers without an operator.
    empty_two(&mut world, leader);
    assert_eq!((world.write(client, "c"), world.status(leader).notice), ("2".into(), String::new()));
    assert_eq!(world.leader(), Some(leader), "nobody else had a reason to lead");
    assert!(world.servers[leader].notices.contains(&Notice::Full(false)));
    assert_eq!(world.clients[client].core.state(), SessionState::Connected);
}

/// Commands that were in flight together.
#[test]
fn d5_a_window_full_of_commands_is_refused_one_by_one() {
    let mut world = formed();
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    let leader = fill_all(&mut world);
    let sequences: Vec<u64> = (0..30).map(|_| world.submit(client, "b").0).collect();
    world.until("all of them", |world| {
        sequences.iter().all(|sequence| world.clients[client].endings.contains_key(sequence))
    });
    for sequence in sequences {
        assert_eq!(crate::support::world::words(&world.clients[client].endings[&sequence]), FULL);
    }
    assert_eq!(world.lines(leader), "a");
}

#[test]
fn d5_clients_come_to_read_until_their_share_of_the_reserve_is_used_up() {
    let mut world = formed();
    // Room for four clients that read.
    world.options = |options| options.snapshot_log_bytes = 16 << 10;
    for server in 0..3 {
        world.crash(server);
        world.start(server);
    }
    world.until("a leader", |world| world.leader().is_some());
    world.run(Duration::from_secs(1));
    let silent = world.client(None);
    assert_eq!(world.write(silent, "a"), "1");
    let leader = fill_all(&mut world);
    for _ in 0..4 {
        let reader = world.client(None);
        assert_eq!(world.read(reader, Consistency::Linearizable), "a");
        assert_eq!(world.write(reader, "b"), FULL);
    }
    let waiting = world.client(None);
    world.cut_off(silent);
    let sessions = world.status(leader).sessions;
    world.until("an expiry", |world| world.status(leader).sessions < sessions);
    assert!(world.clients[waiting].core.session().is_none());
    assert!(world.engine(leader).stats().full_refused > 0);
    empty_two(&mut world, leader);
    world.session(waiting);
    assert!(world.write(waiting, "c").parse::<u64>().is_ok());
}

/// A write that found no room is written as soon as there is some, without a new request.
#[test]
fn d5_what_is_given_back_waits_for_room() {
    let mut world = formed();
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    let leader = fill_all(&mut world);
    let now = world.now;
    let given =
        world.clients[client].core.submit_detached(now, Bytes::from_static(b"given back")).expect("open");
    world.drain(crate::support::world::CLIENTS + client);
    world.run(Duration::from_secs(3));
    assert!(!world.clients[client].endings.contains_key(&given.next().0));
    empty_two(&mut world, leader);
    world.until("it", |world| world.lines(leader) == "a,given back");
}

/// A change of the configuration may be what makes room.
#[test]
fn d5_the_configuration_changes_on_what_is_kept_in_reserve() {
    let mut world = formed();
    let leader = fill_all(&mut world);
    let removed = world.id((leader + 1) % 3);
    let configuration = world.changed(|change| change.remove = vec![removed]);
    assert_eq!(configuration.members.iter().filter(|m| m.kind == MemberKind::Voter).count(), 2);
}

/// An empty directory on a full disk. Its incarnation finds no room at first, and is written when there is
/// some.
#[test]
fn d5_an_identity_without_room_is_written_later() {
    let mut rig = SingleServer::recovered(Recovered::default(), vec![address(1)]);
    let write = |rig: &mut SingleServer| {
        let place = rig.outputs.iter().position(|output| matches!(output, Output::Write(..)));
        place.map(|place| match rig.outputs.remove(place) {
            Output::Write(token, batch) => (token, batch),
            _ => unreachable!(),
        })
    };
    let (token, batch) = write(&mut rig).expect("its identity");
    assert!(batch.identity.is_some());
    rig.step(Input::NotWritten(token, batch.clone()));
    assert!(write(&mut rig).is_none(), "not at once");
    rig.step(Input::Room(false));
    let (token, again) = write(&mut rig).expect("with every word of room");
    assert_eq!(again, batch);
    rig.step(Input::Written(token));
    rig.step(Input::Room(true));
    rig.write();
    rig.wait(Duration::from_secs(5));
    rig.write();
    assert_eq!(rig.engine.status(rig.now).role, "leader");
}

/// The server learned of the full disk before it was a member.
#[test]
fn d5_a_disk_that_was_full_from_the_start_is_no_less_so() {
    let mut world = World::new(1);
    world.start(0);
    world.step(0, Input::Room(false));
    world.until("a leader", |world| world.leader().is_some());
    assert!(world.status(0).full);
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), FULL);
    world.step(0, Input::Room(true));
    assert_eq!(world.write(client, "a"), "1");
}
