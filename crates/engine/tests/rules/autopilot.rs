//! Tests that the leader maintains the configured number of voters as servers join, leave and fail (U2 to
//! U4).

use std::time::Duration;

use atomix_engine::{Input, Notice, Reason, StopReason};
use atomix_protocol::Address;
use atomix_protocol::MemberKind::{Learner, Reserve, Voter};

use crate::support::seeds::{REPLACE_AFTER, address, settings};
use crate::support::world::World;

const SECOND: Duration = Duration::from_secs(1);

fn notices(world: &World) -> impl Iterator<Item = &Notice> {
    world.servers.iter().flat_map(|server| &server.notices)
}

fn reasons(world: &World) -> Vec<Reason> {
    notices(world)
        .filter_map(|it| if let Notice::Step { step, .. } = it { Some(step.reason) } else { None })
        .collect()
}

fn takes_majority(world: &World) -> bool {
    notices(world).any(|notice| *notice == Notice::StopTakesMajority)
}

/// Writes through a new client, and returns the number of all writes.
fn write(world: &mut World) -> String {
    let client = world.client(None);
    world.write(client, "a")
}

fn follower(world: &World) -> usize {
    world.with_role(Voter).into_iter().find(|server| Some(*server) != world.leader()).expect("a follower")
}

#[test]
fn u2_a_standby_replaces_each_of_five_dead_voters() {
    let mut world = World::service(8);
    for count in 1..=5 {
        let victim = if count % 2 == 0 { world.leader().expect("one") } else { follower(&world) };
        world.vanish(victim);
        world.until("a successor", |world| {
            let voters = world.with_role(Voter);
            voters.len() == 3 && !voters.contains(&victim)
        });
        assert_eq!(write(&mut world), count.to_string());
    }
    world.until("a short list", |world| world.roles() == [3, 0, 0]);
}

#[test]
fn u2_restarts_and_flapping_links_change_nothing() {
    let mut world = World::service(7);
    world.run(REPLACE_AFTER);
    let before = world.status(0).configuration_index;
    for server in (0..7).chain(0..7) {
        world.crash(server);
        world.run(REPLACE_AFTER / 2);
        world.start(server);
        world.run(SECOND);
        world.isolate(server);
        world.run(REPLACE_AFTER / 2);
        world.heal();
        world.until_ready();
    }
    assert_eq!(world.status(0).configuration_index, before, "{:?}", reasons(&world));
}

#[test]
fn u2_without_a_standby_the_voters_stay_and_the_loss_is_reported() {
    let mut world = World::service(3);
    let (leader, victim) = (world.leader().expect("one"), follower(&world));
    let gauges =
        |world: &World| ["failure_tolerance", "voters_missing"].map(|name| world.gauge(leader, name));
    assert_eq!(gauges(&world), [1, 0]);
    let server = world.id(victim);
    world.vanish(victim);
    world.run(REPLACE_AFTER * 12);
    assert_eq!((world.roles(), gauges(&world)), ([3, 0, 0], [0, 1]));
    world.start(victim);
    world.run(5 * SECOND);
    let reports = notices(&world).filter(|notice| matches!(notice, Notice::Voter { .. }));
    let report = |is_lost, tolerance| Notice::Voter { server, address: address(victim), is_lost, tolerance };
    assert!(reports.eq(&[report(true, 0), report(false, 1)]));
}

#[test]
fn u2_a_server_with_a_lost_disk_is_ready_when_it_votes_again() {
    let mut world = World::service(3);
    for server in [0, 1, 2, 0, 1, 2] {
        write(&mut world);
        world.crash(server);
        world.wipe(server);
        world.start(server);
        world.until_ready();
        assert!(world.status(server).votes);
    }
    assert_eq!((write(&mut world), world.roles()), ("7".into(), [3, 0, 0]));
}

#[test]
fn u2_voters_spread_over_zones() {
    let mut world = World::new(0);
    for (server, zone) in ["a", "a", "a", "a", "a", "b", "c"].into_iter().enumerate() {
        world.instance(&[0, 1, 2]);
        world.servers[server].autopilot.as_mut().expect("settings").zone = zone.into();
        world.start(server);
        world.run(SECOND);
    }
    world.until("three zones", |world| {
        world.with_role(Voter).ends_with(&[5, 6]) && world.roles() == [3, 2, 2]
    });
}

#[test]
fn u2_a_running_cluster_switches_over() {
    let mut world = World::formed(5);
    let fixed = world.joiner(&[0, 1]);
    world.start(fixed);
    for server in 0..5 {
        world.until_ready();
        world.stop(&[server]);
        let entry = &mut world.servers[server];
        (entry.join, entry.autopilot) = (std::mem::take(&mut entry.list), Some(settings()));
        world.start(server);
    }
    world.until("three voters", |world| world.roles() == [3, 2, 1] || world.leader() == Some(fixed));
    assert!(world.with_role(Voter).contains(&fixed));
    assert_eq!(write(&mut world), "1");
}

#[test]
fn u3_all_voters_and_standbys_stop_at_once() {
    let mut world = World::service(9);
    write(&mut world);
    let reserves = world.with_role(Reserve);
    let stopping: Vec<usize> = (0..9).filter(|server| !reserves[1..].contains(server)).collect();
    // The successors need a while for their copies.
    reserves.iter().for_each(|server| world.servers[*server].sync = SECOND / 5);
    world.stop(&stopping);
    let all_vote = reserves[1..].iter().all(|server| world.status(*server).votes);
    assert!(all_vote, "a voter has stopped with its vote:\n{}", world.describe());
    assert_eq!(write(&mut world), "2");
    assert_eq!(world.with_role(Voter), reserves[1..]);
    assert!(!takes_majority(&world));
}

#[test]
fn u3_a_deployment_replaces_each_server_with_or_without_a_surge() {
    let mut world = World::service(3);
    for oldest in 0..12 {
        if oldest < 6 {
            world.scale_out(1);
            world.stop(&[oldest]);
        } else {
            world.stop(&[oldest]);
            world.scale_out(1);
        }
        assert_eq!(write(&mut world), (oldest + 1).to_string());
        assert_eq!(world.with_role(Voter), world.running());
    }
    assert!(!takes_majority(&world));
}

#[test]
fn u3_all_stop_and_start_again() {
    for at_once in [true, false] {
        let mut world = World::service(6);
        write(&mut world);
        let began = world.now;
        for servers in [0, 1, 2, 3, 4, 5].chunks(if at_once { 6 } else { 1 }) {
            world.stop(servers);
        }
        assert!(world.now.since(began) < settings().hand_over_timeout, "a stop has waited for a successor");
        let warned =
            world.servers.iter().filter(|server| server.notices.contains(&Notice::StopTakesMajority));
        assert!((1..=3).contains(&warned.count()), "only voters warn");
        world.start_all();
        world.until_ready();
        assert_eq!((write(&mut world), world.roles()[0]), ("2".into(), 3));
    }
}

#[test]
fn u3_servers_leave_down_to_one_and_the_cluster_grows_again() {
    let mut world = World::service(7);
    write(&mut world);
    world.depart(&[0, 1, 2, 3, 4, 5], || Input::Leave);
    let left = Notice::Leaving { has_left: true, is_last: false };
    assert_eq!(notices(&world).filter(|notice| **notice == left).count(), 6);
    assert_eq!((write(&mut world), world.roles()), ("2".into(), [1, 0, 0]));
    world.depart(&[6], || Input::Leave);
    assert!(world.servers[6].notices.contains(&Notice::Leaving { has_left: false, is_last: true }));
    assert!(!takes_majority(&world));

    [6, 5, 0].into_iter().for_each(|server| world.start(server));
    world.until("two verdicts", |world| world.running() == [6]);
    world.rejoin();
    world.until("three voters", |world| world.with_role(Voter) == [0, 5, 6]);
    assert_eq!(write(&mut world), "3");
}

/// Starts empty servers whose disks don't last.
fn add_ephemeral(world: &mut World, count: usize) {
    let new = world.servers.len()..world.servers.len() + count;
    let seeds: Vec<usize> = world.running().into_iter().chain(new.clone()).collect();
    for server in new {
        world.instance(&seeds);
        world.servers[server].autopilot.as_mut().expect("settings").has_ephemeral_disk = true;
        world.start(server);
    }
}

fn ephemeral_service() -> World {
    let mut world = World::new(0);
    add_ephemeral(&mut world, 3);
    world.until_ready();
    write(&mut world);
    world
}

#[test]
fn u3_servers_with_ephemeral_disks_shrink_to_one_and_grow_again() {
    for (first, second) in [(0, 1), (1, 2), (2, 0)] {
        for is_first_killed in [false, true] {
            let mut world = ephemeral_service();
            if is_first_killed {
                world.crash(first);
                world.stop(&[second]);
            } else {
                world.stop(&[first, second]);
            }
            assert_eq!((write(&mut world), world.roles()[0]), ("2".into(), 1));
            add_ephemeral(&mut world, 2);
            world.until_ready();
            assert_eq!(world.with_role(Voter), world.running());
        }
    }
}

#[test]
fn u3_the_last_server_with_an_ephemeral_disk_waits_for_a_successor() {
    let mut world = ephemeral_service();
    world.stop(&[0, 1]);
    world.step(2, Input::HandOver);
    world.run(5 * SECOND);
    assert!(world.engine(2).is_handing_over());
    add_ephemeral(&mut world, 1);
    world.until("a hand-over", |world| !world.engine(2).is_handing_over());
    world.crash(2);
    assert_eq!(write(&mut world), "2");

    world.step(3, Input::HandOver);
    world.run(settings().hand_over_timeout + SECOND);
    assert!(world.servers[3].notices.contains(&Notice::Leaving { has_left: false, is_last: true }));
}

#[test]
fn u2_a_deployment_may_kill_a_server_as_soon_as_the_new_one_is_ready() {
    let mut world = World::service(3);
    for oldest in 0..6 {
        world.scale_out(1);
        assert!(world.with_role(Voter).iter().all(|voter| *voter >= oldest), "a dead server has a vote");
        world.crash(oldest);
    }
    assert_eq!(write(&mut world), "1");
}

#[test]
fn u2_running_servers_stay_ready_while_a_vote_moves() {
    let mut world = World::service(6);
    let victim = follower(&world);
    world.crash(victim);
    world.until("a successor", |world| {
        assert!(world.running().iter().all(|server| world.status(*server).is_ready()));
        world.with_role(Reserve) == [victim]
    });
}

#[test]
fn u2_probes_outlast_an_election_but_not_the_majority() {
    let mut world = World::service(6);
    world.run(SECOND);
    let passing =
        |world: &World| world.running().iter().filter(|it| world.status(**it).passes_probe()).count();
    let former = world.leader().expect("one");
    world.crash(former);
    world.until("all to follow the next leader", |world| {
        assert_eq!(passing(world), 5, "{}", world.describe());
        let Some(next) = world.leader().map(|leader| world.id(leader)) else { return false };
        let mut statuses = world.running().into_iter().map(|server| world.status(server));
        statuses.all(|status| status.leader == Some(next) && status.is_ready())
    });
    let next = world.leader().expect("one");
    world.vanish(next);
    world.until("failing probes", |world| passing(world) == 0);
}

#[test]
fn u3_one_standby_keeps_the_majority_when_two_voters_go() {
    for (first, second) in [(0, 1), (1, 2), (2, 0)] {
        for is_first_killed in [false, true] {
            let mut world = World::service(3);
            world.scale_out(1);
            if is_first_killed {
                world.crash(first);
                world.stop(&[second]);
            } else {
                world.stop(&[first, second]);
            }
            assert_eq!((write(&mut world), world.roles()[0]), ("1".into(), 3));
            assert!(world.status(3).votes);
        }
    }
}

#[test]
fn u2_standbys_replace_voters_with_full_disks() {
    let mut world = World::service(5);
    let full = [world.leader().expect("one"), follower(&world)];
    for server in full {
        world.step(server, Input::Room(false));
    }
    world.until("two successors", |world| full.iter().all(|server| !world.status(*server).votes));
    assert_eq!((write(&mut world), world.roles()), ("1".into(), [3, 2, 0]));
}

#[test]
fn u3_servers_that_have_stopped_delay_no_upgrade() {
    let mut world = World::service(3);
    for oldest in 0..3 {
        let new = world.instance(&world.running());
        world.servers[new].kinds = &[("new", 1)];
        world.start(new);
        world.until_ready();
        world.run(SECOND);
        world.stop(&[oldest]);
    }
    world.run(REPLACE_AFTER / 2);
    assert_eq!(world.engine(world.leader().expect("one")).table().levels().of("new"), 1);
}

#[test]
fn u4_a_server_joins_again_after_an_automatic_removal() {
    let mut world = World::service(4);
    let victim = follower(&world);
    world.isolate(victim);
    world.run(REPLACE_AFTER * 12);
    assert_eq!(world.roles(), [3, 0, 0]);
    world.heal();
    world.until("a verdict", |world| world.servers[victim].stopped == Some(StopReason::MustJoinAgain));
    assert!(
        !notices(&world)
            .any(|notice| matches!(notice, Notice::Rejected { detail, .. } if detail.contains("member add")))
    );
    world.rejoin();
    world.until_ready();
    assert_eq!(world.with_role(Learner), [victim]);
}

#[test]
fn u4_a_server_stops_after_an_operator_has_removed_it() {
    for (kind, is_running) in [(Voter, true), (Voter, false), (Learner, true), (Reserve, true)] {
        let mut world = World::service(6);
        let victim = world.with_role(kind)[0];
        let id = world.id(victim);
        if !is_running {
            world.crash(victim);
        }
        world.changed(|change| change.remove = vec![id]);
        for _ in 0..2 {
            if world.servers[victim].engine.is_none() {
                world.start(victim);
            }
            world.until("a verdict", |world| world.servers[victim].stopped.is_some());
            assert!(matches!(world.servers[victim].stopped, Some(StopReason::Removed(_))));
        }
        world.until("three voters", |world| world.roles() == [3, 2, 0]);
    }
}

#[test]
#[ignore = "takes half a minute"]
fn u2_a_server_beyond_the_most_members_is_ready_and_joins_when_there_is_room() {
    let mut world = World::service(3);
    for _ in 3..=atomix_protocol::limits::MEMBERS {
        let server = world.instance(&[0, 1, 2]);
        world.start(server);
        world.until("a ready server", |world| world.status(server).is_ready());
    }
    let last = world.servers.len() - 1;
    assert_eq!(world.status(last).server, None);
    world.stop(&[last - 1]);
    world.until("a place in the list", |world| world.status(last).server.is_some());
}

/// Starts servers whose seeds are other names of their addresses, as the IP addresses of host names are.
fn start_with_aliases(world: &mut World, prefix: &str) {
    let aliases = Vec::from_iter((0..world.servers.len()).map(|it| Address::new(format!("{prefix}-{it}"))));
    for (server, alias) in aliases.iter().enumerate() {
        world.servers[server].alias = Some(alias.clone());
        world.servers[server].join.clone_from(&aliases);
        world.start(server);
    }
    world.until_ready();
}

fn service_with_aliases(count: usize) -> World {
    let mut world = World::new(0);
    (0..count).for_each(|_| _ = world.instance(&[]));
    start_with_aliases(&mut world, "ip");
    world.run(REPLACE_AFTER);
    world
}

#[test]
fn u2_a_change_of_roles_ends_no_link_if_the_seeds_are_other_names() {
    let mut world = service_with_aliases(7);
    let (leader, victim, standby) =
        (world.leader().expect("one"), follower(&world), world.with_role(Learner)[0]);
    let links =
        |world: &World| (world.engine(leader).links_with(world.id(standby)), world.status(leader).term);
    let before = links(&world);
    world.stop(&[victim]);
    world.run(REPLACE_AFTER * 2);
    assert_eq!((links(&world), world.roles()[0]), (before, 3));
}

#[test]
fn u2_all_servers_move_and_are_found_under_other_names() {
    let mut world = service_with_aliases(4);
    write(&mut world);
    for server in 0..4 {
        world.crash(server);
        world.servers[server].address = Address::new(format!("moved-{server}"));
    }
    start_with_aliases(&mut world, "new-ip");
    world.until("the new addresses", |world| {
        world.status(0).members.iter().all(|member| member.peer_address.as_str().starts_with("moved"))
    });
}

#[test]
fn u2_a_new_server_is_not_ready_under_a_leader_that_moves_no_votes() {
    let mut world = World::formed(3);
    let new = world.instance(&[0, 1, 2]);
    world.start(new);
    world.run(REPLACE_AFTER);
    let status = world.status(new);
    assert!(!status.is_ready() && status.notice.contains("the leader has a fixed role"), "{status:?}");
    world.depart(&[new], || Input::Leave);
    assert!(world.servers[new].notices.contains(&Notice::Leaving { has_left: false, is_last: false }));
}

#[test]
fn u2_an_upgrade_waits_for_members_without_a_copy() {
    let mut world = World::service(7);
    let last = world.with_role(Reserve)[0];
    let level = |world: &World| world.engine(world.leader().expect("one")).table().levels().of("new");
    for server in (0..7).filter(|server| *server != last).chain([last]) {
        assert_eq!(level(&world), 0);
        world.crash(server);
        world.servers[server].kinds = &[("new", 1)];
        world.start(server);
        world.until_ready();
        world.run(SECOND);
    }
    assert_eq!(level(&world), 1);
}

#[test]
fn u3_a_leader_serves_until_a_restarted_voter_can_succeed_it() {
    let mut world = World::service(3);
    let leader = world.leader().expect("one");
    world.run(SECOND);
    for server in (0..3).filter(|server| *server != leader) {
        world.crash(server);
        world.start(server);
        world.until_ready();
    }
    world.step(leader, Input::HandOver);
    let term = world.status(leader).term;
    write(&mut world);
    assert_eq!((world.leader(), world.status(leader).term), (Some(leader), term));
    world.until("a successor", |world| world.leader().is_some_and(|next| next != leader));
}
