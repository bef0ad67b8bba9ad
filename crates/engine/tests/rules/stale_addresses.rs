//! An address leads to a cluster that was made from copies of this one's directories (U4, U5).

use std::time::Duration;

use atomix_engine::{Input, StopReason};
use atomix_protocol::MemberKind::Voter;

use crate::support::seeds::{REPLACE_AFTER, address};
use crate::support::world::World;

const SECOND: Duration = Duration::from_secs(1);
const ORIGINALS: [usize; 3] = [0, 1, 2];

/// Returns a world in which the originals are down and their copy runs, and the copy's leader.
fn copied(is_deployed: bool) -> (World, usize) {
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
    let has_dialled = ORIGINALS.iter().any(|server| world.accepted.contains_key(&(*server, stale)));
    assert!(!has_dialled, "a member has dialled the copy");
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
    let (mut world, _) = copied(true);
    world.servers[0].join = [6, 7, 8].map(address).into();
    world.servers[0].autopilot.as_mut().expect("settings").replace_after = REPLACE_AFTER / 10;
    world.start(0);
    assert_none_stops(&mut world, REPLACE_AFTER);
    world.until("a verdict", |world| world.servers[0].stopped == Some(StopReason::MustJoinAgain));
}
