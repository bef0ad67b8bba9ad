//! Tests that a server becomes ready only once it has caught up and, if it is meant to be a voter, has its
//! vote.

use std::cell::Cell;
use std::time::Duration;

use atomix_protocol::MemberKind;

use crate::support::world::World;

fn formed() -> (World, usize) {
    let mut world = World::formed(3);
    world.until("all ready", |world| (0..3).all(|server| world.status(server).is_ready()));
    let follower = (0..3).find(|server| Some(*server) != world.leader()).expect("a follower");
    (world, follower)
}

/// Runs until the first moment at which a server is ready. Returns whether it knew a leader before.
fn until_ready(world: &mut World, server: usize) -> bool {
    let has_waited = Cell::new(false);
    world.until("a ready server", |world| {
        let status = world.status(server);
        has_waited.set(has_waited.get() || (status.leader.is_some() && !status.is_ready()));
        status.is_ready()
    });
    has_waited.get()
}

#[test]
fn another_server_may_stop_as_soon_as_a_wiped_one_is_ready() {
    let (mut world, wiped) = formed();
    let client = world.client(None);
    world.write(client, "a");
    let leader = world.leader().expect("one");
    world.crash(wiped);
    world.wipe(wiped);
    world.servers[wiped].join = std::mem::take(&mut world.servers[wiped].list);
    world.start(wiped);
    assert!(until_ready(&mut world, wiped));
    let status = world.status(wiped);
    assert!(status.votes && !status.joint && world.lines(wiped) == "a", "{status:?}");
    world.crash(leader);
    assert_eq!(world.write(client, "b"), "2");
}

#[test]
fn a_restarted_server_is_ready_when_it_has_the_entries_or_the_snapshot() {
    let by_snapshot: fn(&mut atomix_engine::Options) = |options| options.snapshot_log_bytes = 256;
    for options in [|_: &mut _| (), by_snapshot] {
        let mut world = World::new(3);
        world.options = options;
        world.start_all();
        let client = world.client(None);
        world.write(client, "a");
        let behind = (0..3).find(|server| Some(*server) != world.leader()).expect("a follower");
        world.crash(behind);
        (0..60).for_each(|_| drop(world.write(client, "b")));
        let lines = world.lines(world.leader().expect("one"));
        world.start(behind);
        assert!(until_ready(&mut world, behind));
        assert_eq!(world.lines(behind), lines);
    }
}

#[test]
fn a_follower_stays_ready_while_clients_write() {
    let (mut world, follower) = formed();
    let client = world.client(None);
    for _ in 0..200 {
        world.write(client, "a");
        assert!(world.status(follower).is_ready(), "{:?}", world.status(follower));
        world.run(Duration::from_millis(20));
    }
}

#[test]
fn a_server_that_an_operator_demoted_is_ready_and_a_removed_one_is_not() {
    let (mut world, _) = formed();
    let fourth = world.joiner(&[0]);
    world.start(fourth);
    until_ready(&mut world, fourth);
    let id = world.id(fourth);
    world.changed(|change| change.set_kind = vec![(id, MemberKind::Learner)]);
    world.until("a ready learner", |world| !world.status(fourth).votes && world.status(fourth).is_ready());
    world.changed(|change| change.remove = vec![id]);
    world.until("its end", |world| world.status(fourth).role == "removed");
    assert!(!world.status(fourth).is_ready());
}
