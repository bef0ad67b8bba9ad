//! Tests stale addresses, especially ones that now lead to a cluster made from copies of this cluster's data
//! directories (U4, U5).

use std::time::Duration;

use atomix_engine::{Input, StopReason};
use atomix_protocol::MemberKind::Voter;

use crate::support::seeds::{REPLACE_AFTER, address};
use crate::support::world::World;

const SECOND: Duration = Duration::from_secs(1);
const ORIGINALS: [usize; 3] = [0, 1, 2];

/// Returns a world in which the originals are down and their copy runs, and the copy's leader.
pub(crate) fn copied(is_deployed: bool) -> (World, usize) {
    let mut world = World::service(3);
    ORIGINALS.into_iter().for_each(|server| world.crash(server));
    for original in ORIGINALS {
        let copy = world.instance(&[3, 4, 5]);
        world.servers[copy].disk = world.servers[original].disk.clone();
        world.start(copy);
    }
    world.until("the new addresses", |world| world.with_role(Voter) == [3, 4, 5]);
    if is_deployed {
        world.scale_out(3);
        world.depart(&[3, 4, 5], || Input::Leave);
    }
    // Removed members may still connect for a while.
    world.run(if is_deployed { 7 * SECOND } else { SECOND });
    let leader = world.leader().expect("one");
    (world, leader)
}

#[track_caller]
fn assert_none_stops(world: &mut World, time: Duration) {
    world.run(time);
    let all_run = world.servers.iter().all(|server| server.stopped.is_none());
    assert!(all_run, "a server has given up:\n{}", world.describe());
}

#[test]
fn u4_a_voter_without_a_leader_does_not_give_up_on_the_word_of_one_seed() {
    for is_deployed in [true, false] {
        let (mut world, stale) = copied(is_deployed);
        world.servers[0].join = vec![address(0), address(stale)];
        world.servers[0].autopilot.as_mut().expect("settings").replace_after = SECOND / 5;
        world.start(0);
        assert_none_stops(&mut world, 5 * SECOND);
        [1, 2].into_iter().for_each(|server| world.start(server));
        world.until_ready();
    }
}

#[test]
fn u5_a_majority_goes_on_when_the_copy_gets_the_address_of_a_member() {
    for is_deployed in [true, false] {
        let (mut world, stale) = copied(is_deployed);
        world.servers[stale].alias = Some(address(2));
        [0, 1].into_iter().for_each(|server| world.start(server));
        assert_none_stops(&mut world, 4 * SECOND);
        world.until_ready();
    }
}

#[test]
fn u5_members_with_a_leader_stay_away_from_a_copy_that_would_accept_them() {
    let (mut world, stale) = copied(false);
    world.crash(if stale == 3 { 4 } else { 3 });
    for server in ORIGINALS {
        world.servers[server].join.push(address(stale));
        world.start(server);
    }
    assert_none_stops(&mut world, 4 * SECOND);
    for (server, first) in [(0, 0), (1, 0), (2, 0), (stale, 3)] {
        let addresses = world.status(server).members.into_iter().map(|member| member.peer_address);
        assert!(addresses.eq((first..first + 3).map(address)), "a member has met the copy");
    }
    assert_eq!(world.gauge(stale, "voters_missing"), 1);
}

#[test]
fn u5_a_new_server_joins_the_side_that_has_most_of_its_seeds() {
    let (mut world, stale) = copied(true);
    ORIGINALS.into_iter().for_each(|server| world.start(server));
    let new = world.instance(&[0, 1, 2, stale]);
    world.start(new);
    world.until_ready();
    assert_eq!(world.status(new).members[0].peer_address, address(0));
    assert_eq!(world.status(stale).members.len(), 3);
}

#[test]
fn u4_a_voter_whose_members_are_all_gone_joins_again_after_a_long_wait() {
    // A silent seed makes the wait ten times as long.
    for (seeds, replace_after) in [([6, 7, 8, 0], REPLACE_AFTER), ([6, 7, 8, 1], REPLACE_AFTER / 10)] {
        let (mut world, _) = copied(true);
        world.servers[0].join = seeds.map(address).into();
        world.servers[0].autopilot.as_mut().expect("settings").replace_after = replace_after;
        world.start(0);
        assert_none_stops(&mut world, REPLACE_AFTER);
        world.run(REPLACE_AFTER);
        assert_eq!(world.servers[0].stopped, Some(StopReason::MustJoinAgain));
    }
}

#[test]
fn u4_a_server_that_joins_again_prefers_its_former_cluster() {
    let mut world = World::service(3);
    for _ in 0..3 {
        let stranger = world.instance(&[3, 4, 5]);
        world.start(stranger);
    }
    world.until_ready();
    let earlier = world.servers[0].engine.take().expect("it runs");
    world.crash(0);
    world.wipe(0);
    world.start(0);
    world.servers[0].engine.as_mut().expect("it runs").succeed(earlier);
    world.step(0, Input::Seeds([1, 3, 4].map(address).into()));
    world.until("a cluster", |world| world.status(0).cluster.is_some());
    assert_eq!(world.status(0).cluster, world.status(1).cluster);
}

#[test]
fn u5_all_servers_move_and_start_one_after_the_other() {
    let mut world = World::service(3);
    ORIGINALS.into_iter().for_each(|server| world.crash(server));
    for original in ORIGINALS {
        let moved = world.instance(&[3, 4, 5]);
        world.servers[moved].disk = world.servers[original].disk.clone();
        world.start(moved);
        world.run(SECOND);
    }
    world.until("the new addresses", |world| world.with_role(Voter) == [3, 4, 5]);
}

#[test]
fn u5_the_copy_of_an_only_voter_stops_beside_its_original() {
    let mut world = World::new(0);
    for server in 0..2 {
        world.instance(&[0]);
        world.servers[server].autopilot.as_mut().expect("settings").voters = 1;
        world.start(server);
        world.until_ready();
    }
    world.run(SECOND);
    let copy = world.instance(&[0]);
    world.servers[copy].disk = world.servers[0].disk.clone();
    world.start(copy);
    world.until("its end", |world| world.running() == [0, 1]);
    assert!(matches!(world.servers[copy].stopped, Some(StopReason::DuplicateIdentity(_))));
}

#[test]
fn u4_a_removed_server_finds_a_leader_that_it_has_never_known() {
    let mut world = World::service(4);
    world.depart(&[3], || Input::Leave);
    world.scale_out(3);
    // Each returns without its vote.
    for server in ORIGINALS {
        world.run(2 * SECOND);
        world.stop(&[server]);
    }
    ORIGINALS.into_iter().for_each(|server| world.start(server));
    world.until_ready();
    assert_eq!(world.with_role(Voter), [4, 5, 6]);
    world.start(3);
    world.until("the verdict", |world| world.servers[3].stopped == Some(StopReason::MustJoinAgain));
}
