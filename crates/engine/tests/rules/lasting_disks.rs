//! Tests clusters that mix persistent and ephemeral disks (U9). The randomized tests in `atomix-sim` cover
//! the common cases.

use atomix_engine::{Input, KeptVote, Notice};
use atomix_protocol::MemberKind::{Learner, Voter};

use crate::support::seeds::{REPLACE_AFTER, address};
use crate::support::world::World;

fn add(world: &mut World, seeds: &[usize], voters: u8, is_ephemeral: bool) -> usize {
    add_with(world, seeds, voters, is_ephemeral, true)
}

fn add_with(world: &mut World, seeds: &[usize], voters: u8, is_ephemeral: bool, mixed_disks: bool) -> usize {
    let server = world.instance(seeds);
    let settings = world.servers[server].autopilot.as_mut().expect("settings");
    settings.voters = voters;
    settings.has_ephemeral_disk = is_ephemeral;
    settings.mixed_disks = mixed_disks;
    world.start(server);
    server
}

/// Returns a cluster at rest. Each letter is a server: `L` has a lasting disk, and `E` an ephemeral one.
fn mixed(voters: u8, disks: &str) -> World {
    let mut world = World::new(0);
    for disk in disks.chars() {
        add(&mut world, &Vec::from_iter(0..disks.len()), voters, disk == 'E');
    }
    world.until_ready();
    world.run(REPLACE_AFTER);
    world
}

#[test]
fn u9_a_leader_that_has_not_seen_the_stop_keeps_the_vote_too() {
    let mut world = mixed(3, "LLE");
    world.stop(&[1]);
    let new = [(); 2].map(|()| add(&mut world, &[0], 3, true));
    world.run(REPLACE_AFTER);
    world.stop(&[2]);
    world.stop(&[0]);
    world.start(0);
    world.run(REPLACE_AFTER * 3);
    let voters = world.with_role(Voter);
    assert!(new.iter().any(|server| voters == [0, 1, *server]), "the stopped voter has lost its vote");
}

#[test]
fn u9_a_deployment_waits_for_an_operator_before_it_ends_the_lasting_majority() {
    let mut world = mixed(3, "LLE");
    let id = world.id(1);
    world.stop(&[1]);
    let new = add(&mut world, &[0], 3, true);
    world.run(REPLACE_AFTER * 5);
    let status = world.status(new);
    assert!(!status.is_ready() && status.notice.contains(&format!("member remove {id}")), "{status:?}");
    world.changed(|change| change.remove = vec![id]);
    world.until_ready();
    assert_eq!(world.with_role(Voter), [0, 2, new]);
}

#[test]
fn u9_removing_each_stopped_server_moves_a_cluster_to_ephemeral_disks() {
    for order in [[0, 1, 2], [2, 1, 0]] {
        let mut world = mixed(3, "LLLEEE");
        for old in order {
            let id = world.id(old);
            world.stop(&[old]);
            world.until("a leader", |world| world.leader().is_some());
            world.changed(|change| change.remove = vec![id]);
            world.run(REPLACE_AFTER);
        }
        assert_eq!(world.with_role(Voter), [3, 4, 5]);
    }
}

#[test]
fn u9_a_server_that_stops_says_why_it_keeps_its_vote() {
    use KeptVote::{NoSuccessor, NotMoved, PersistentMajority};
    // The first three servers stop one after another, and each reports the cause and whether it is needed.
    for (disks, expected) in [
        ("LLLEEE", [None, Some((PersistentMajority, false)), Some((PersistentMajority, true))]),
        ("LLL", [Some((NoSuccessor, false)), Some((NoSuccessor, true)), Some((NotMoved, true))]),
        ("LLLLLL", [None; 3]),
    ] {
        let mut world = mixed(3, disks);
        let reports = [0, 1, 2].map(|server| {
            world.stop(&[server]);
            world.run(REPLACE_AFTER);
            world.servers[server].notices.iter().find_map(|notice| match notice {
                Notice::KeepsVote { cause, is_needed } => Some((*cause, *is_needed)),
                _ => None,
            })
        });
        assert_eq!(reports, expected, "{disks}");
    }
}

#[test]
fn u9_a_temporary_member_leaves_or_is_removed_even_as_the_only_voter() {
    for (voters, disks) in [(1, "EL"), (3, "EEEL")] {
        for is_removed in [false, true] {
            let mut world = mixed(voters, disks);
            let temporary = disks.len() - 1;
            assert!(world.status(temporary).votes);
            let id = world.id(temporary);
            if is_removed {
                world.changed(|change| change.remove = vec![id]);
            } else {
                world.depart(&[temporary], || Input::Leave);
            }
            world.until("the former voters", |world| world.with_role(Voter).into_iter().eq(0..temporary));
        }
    }
}

#[test]
fn u9_a_lasting_disk_that_is_full_or_hangs_loses_its_vote_once_and_gets_it_back() {
    for hangs in [false, true] {
        let mut world = mixed(3, "LLLEEE");
        let victim = (0..3).find(|server| Some(*server) != world.leader()).expect("a follower");
        world.servers[victim].hangs = hangs;
        world.step(victim, Input::Room(hangs));
        let client = world.client(None);
        world.write(client, "a");
        world.until("a successor", |world| world.with_role(Learner).contains(&victim));
        world.run(REPLACE_AFTER);
        let before = world.status(3).configuration_index;
        world.run(REPLACE_AFTER * 4);
        assert_eq!(world.status(3).configuration_index, before, "the roles flap");
        world.servers[victim].hangs = false;
        world.step(victim, Input::Room(true));
        world.until("the former voters", |world| world.with_role(Voter) == [0, 1, 2]);
    }
}

#[test]
fn u3_only_a_last_voter_that_waits_and_has_a_name_invites_empty_servers() {
    for (has_name, stops) in [(true, true), (true, false), (false, true)] {
        let mut world = World::new(0);
        if has_name {
            world.options = |options| options.cluster_name = Some("shop".into());
        }
        add(&mut world, &[0], 1, true);
        world.until_ready();
        let new = add(&mut world, &[1], 3, true);
        world.step(0, Input::Seeds(vec![address(new)]));
        if stops {
            world.step(0, Input::HandOver);
        }
        world.run(REPLACE_AFTER);
        assert_eq!(world.status(new).server.is_some(), has_name && stops);
    }
}

#[test]
fn u9_a_voter_that_returns_from_a_long_stop_keeps_its_vote() {
    let mut world = mixed(3, "LLEE");
    // The leader dials the voter at another moment after each start.
    for round in 0..4 {
        world.stop(&[1]);
        world.run(REPLACE_AFTER * (70 + round) / 50);
        let before = world.status(0).configuration_index;
        world.start(1);
        world.until_ready();
        assert_eq!(world.status(0).configuration_index, before, "the vote has moved");
    }
}

/// Starts an ephemeral server without `mixed-disks`, and returns it if it becomes ready.
fn join_undeclared(world: &mut World) -> Option<usize> {
    let new = add_with(world, &[0], 3, true, false);
    world.run(REPLACE_AFTER);
    let status = world.status(new);
    if status.is_ready() {
        return Some(new);
    }
    assert!(status.server.is_none() && status.notice.contains("`mixed-disks`"), "{status:?}");
    let notices = world.servers[new].notices.iter();
    assert_eq!(notices.filter(|notice| matches!(notice, Notice::AllPersistent(_))).count(), 1);
    world.crash(new);
    None
}

#[test]
fn u9_an_ephemeral_server_needs_a_setting_to_join_only_persistent_members() {
    let mut world = mixed(3, "LLL");
    assert_eq!(join_undeclared(&mut world), None);
    world.stop(&[2]);
    assert_eq!(join_undeclared(&mut world), None, "a stopped member is still known to be persistent");
    world.start(2);
    let declared = add(&mut world, &[0], 3, true);
    world.until_ready();
    world.stop(&[declared]);
    assert_eq!(join_undeclared(&mut world), None, "the setting of a former member doesn't count");
}

#[test]
fn u9_a_cluster_that_is_already_mixed_needs_no_setting() {
    let mut world = mixed(3, "LLLE");
    let undeclared = join_undeclared(&mut world).expect("the cluster has an ephemeral member");
    world.stop(&[3, undeclared]);
    assert_eq!(world.roles(), [3, 0, 0]);
    assert!(join_undeclared(&mut world).is_some(), "the ephemeral members have only just left");

    let mut world = mixed(3, "LLLE");
    (0..4).for_each(|server| world.crash(server));
    (0..3).for_each(|server| world.start(server));
    assert!(join_undeclared(&mut world).is_some(), "after a power cut, a member's type is unknown");
}
