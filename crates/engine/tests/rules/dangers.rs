//! Tests that a server reports long periods without a leader (O1) and voters that were lost but not replaced
//! (O3).

use std::time::Duration;

use atomix_engine::{Input, Notice, Options};
use atomix_protocol::MemberKind::{Reserve, Voter};
use atomix_protocol::client::ManageAction;

use crate::support::world::World;

const SECOND: Duration = Duration::from_secs(1);
const SPEEDS: [fn(&mut Options); 3] = [|_| (), elect_after::<2>, elect_after::<9>];

fn elect_after<const SECONDS: u32>(options: &mut Options) {
    options.raft.heartbeat = SECOND * SECONDS / 3;
    options.raft.election_timeout = (SECOND * SECONDS, SECOND * SECONDS * 2);
    options.autopilot.iter_mut().for_each(|settings| settings.replace_after = 60 * SECOND);
}

/// Returns three voters, two standbys and a reserve.
fn service(speed: fn(&mut Options)) -> World {
    let mut world = World::new(0);
    world.options = speed;
    world.scale_out(3);
    world.scale_out(3);
    world.until("all roles", |world| world.roles() == [3, 2, 1]);
    world
}

/// Returns the numbers of a server's warnings, and of their ends.
fn reports(world: &World, server: usize) -> (usize, usize) {
    let notices = world.servers[server].notices.iter();
    let warnings = notices.clone().filter(|notice| matches!(notice, Notice::Outage { .. })).count();
    (warnings, notices.filter(|notice| matches!(notice, Notice::OutageEnded { .. })).count())
}

#[test]
fn o1_each_member_warns_once_of_a_lost_majority_and_reports_the_end() {
    for speed in SPEEDS {
        let mut world = service(speed);
        let voters = world.with_role(Voter);
        let survivor = *voters.iter().find(|voter| Some(**voter) != world.leader()).expect("a follower");
        let victims: Vec<usize> = voters.into_iter().filter(|voter| *voter != survivor).collect();
        for round in 0..2 {
            // A reserve that is still connected to a deposed leader notices the outage much later.
            if world.leader() == Some(survivor) {
                let desk = world.desk(survivor);
                world.ordered(desk, 1, ManageAction::Transfer(None));
                world.until("another leader", |world| world.leader().is_some_and(|next| next != survivor));
                world.run(10 * SECOND);
            }
            victims.iter().for_each(|victim| world.crash(*victim));
            let others = world.running();
            world.until("warnings", |world| others.iter().all(|it| reports(world, *it).0 > round));
            world.run(10 * SECOND);
            for server in &others {
                assert_eq!(reports(&world, *server), (round + 1, round), "one warning for each outage");
            }
            victims.iter().for_each(|victim| world.start(*victim));
            world
                .until("ends", |world| others.iter().all(|it| reports(world, *it) == (round + 1, round + 1)));
            world.until_ready();
        }
    }
}

#[test]
fn o1_elections_and_rolling_restarts_cause_no_warning() {
    for speed in SPEEDS {
        let mut world = service(speed);
        for server in 0..6 {
            let leader = world.leader().expect("one");
            world.crash(leader);
            world.until("a leader", |world| world.leader().is_some());
            world.start(leader);
            world.until_ready();
            world.stop(&[server]);
            world.start(server);
            world.until_ready();
        }
        let all = Vec::from_iter((0..6).map(|server| reports(&world, server)));
        assert_eq!(all, [(0, 0); 6], "an ordinary election causes a warning");
    }
}

#[test]
fn o1_a_reserve_with_a_fixed_role_warns_only_if_it_reaches_no_member() {
    let mut world = World::formed(3);
    let reserve = (world.leader().expect("one") + 1) % 3;
    let id = world.id(reserve);
    world.changed(|change| change.set_kind = vec![(id, Reserve)]);
    world.run(20 * SECOND);
    assert_eq!(reports(&world, reserve), (0, 0));
    world.isolate(reserve);
    world.until("a warning", |world| reports(world, reserve) == (1, 0));
    world.heal();
    world.until("its end", |world| reports(world, reserve) == (1, 1));
}

fn vacant(world: &mut World) -> u64 {
    world.run(SECOND);
    world.until_ready();
    world.gauge(world.leader().expect("one"), "voters_vacant")
}

fn want<const VOTERS: u8>(options: &mut Options) {
    options.autopilot.iter_mut().for_each(|settings| settings.voters = VOTERS);
}

fn restart_with(world: &mut World, options: fn(&mut Options)) {
    world.options = options;
    for server in world.running() {
        world.crash(server);
        world.start(server);
        world.until_ready();
    }
}

#[test]
fn o3_votes_that_have_left_are_vacant_until_they_are_filled_or_not_wanted() {
    for (voters, options) in [(2, want::<2> as fn(&mut Options)), (3, want::<3>), (5, want::<5>)] {
        let mut world = World::new(0);
        world.options = options;
        world.scale_out(voters);
        for left in 1..voters {
            let leader = world.leader().expect("one");
            world.depart(&[leader], || Input::Leave);
            assert_eq!(vacant(&mut world), left as u64, "a shrunk cluster reports its vacant votes");
        }
        restart_with(&mut world, want::<1>);
        assert_eq!(vacant(&mut world), 0);
        restart_with(&mut world, options);
        assert_eq!(vacant(&mut world), voters as u64 - 1);
        world.scale_out(voters - 1);
        world.until("all voters", |world| world.roles()[0] == voters);
        assert_eq!(vacant(&mut world), 0);
    }
}

#[test]
fn o3_a_removal_by_an_operator_leaves_a_vacancy_unless_roles_are_fixed() {
    for (mut world, expected) in [(World::service(3), 1), (World::formed(3), 0)] {
        let follower = (world.leader().expect("one") + 1) % 3;
        let id = world.id(follower);
        world.crash(follower);
        world.changed(|change| change.remove = vec![id]);
        assert_eq!(vacant(&mut world), expected);
    }
}

#[test]
fn o3_a_cluster_that_grows_or_was_made_smaller_has_no_vacancy() {
    let mut world = World::new(0);
    world.options = want::<1>;
    world.scale_out(1);
    restart_with(&mut world, want::<3>);
    assert_eq!(vacant(&mut world), 0, "a server that was always alone");
    world.scale_out(3);
    world.until("three voters", |world| world.roles() == [3, 1, 0]);
    world.depart(&[0], || Input::Leave);
    restart_with(&mut world, want::<5>);
    assert_eq!(vacant(&mut world), 0, "a cluster that has replaced a voter, and wants more");
    restart_with(&mut world, want::<1>);
    world.until("one voter", |world| world.roles()[0] == 1);
    assert_eq!(vacant(&mut world), 0, "a cluster that wants fewer");
}
