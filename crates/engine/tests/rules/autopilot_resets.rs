//! Tests that the counters, waits and warnings of automatic membership are reset when they should be, and
//! only then (U2 to U5).

use std::time::Duration;

use atomix_engine::{Input, Notice, Reason, StopReason};
use atomix_protocol::Address;
use atomix_protocol::MemberKind::Voter;
use atomix_protocol::client::{ManageAction, ManageOutcome};
use atomix_protocol::limits::ELECTION_TIMEOUT;

use self::Event::*;
use crate::stale_addresses::copied;
use crate::support::seeds::{REPLACE_AFTER, address, settings};
use crate::support::world::World;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// How far a wait may be from its documented length. The leader looks at its members only periodically, and
/// needs up to an election timeout to notice that one is unresponsive.
const MARGIN: Duration = Duration::from_millis(750);

/// Something that happens to the voter under test, or around it.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The voter is killed, and starts again.
    Crash,
    /// The voter stops gracefully, and starts again.
    Restart,
    /// The voter's connections break, and its process opens new ones.
    Reconnect,
    Isolate,
    Heal,
    FillDisk,
    FreeDisk,
    /// A new server starts, and becomes a standby.
    Join,
    /// Leadership moves between the two other voters.
    NewLeader,
    /// This many milliseconds pass.
    Wait(u32),
}

/// A cluster of three voters, one of which is under test. `replace_after` is five seconds.
struct Scene {
    world: World,
    voter: usize,
}

impl Scene {
    fn after(events: &[Event]) -> Self {
        let world = World::service(3);
        let voter = (0..3).find(|server| Some(*server) != world.leader()).expect("a follower");
        let mut scene = Scene { world, voter };
        scene.world.run(SECOND);
        scene.perform(events);
        scene
    }

    fn perform(&mut self, events: &[Event]) {
        let Scene { world, voter } = self;
        for event in events {
            match event {
                Crash => world.crash(*voter),
                Restart => world.stop(&[*voter]),
                Reconnect | Isolate => world.isolate(*voter),
                Heal => world.heal(),
                FillDisk => world.step(*voter, Input::Room(false)),
                FreeDisk => world.step(*voter, Input::Room(true)),
                Join => {
                    let new = world.instance(&[0, 1, 2]);
                    world.start(new);
                    world.until("a new member", |world| world.status(new).server.is_some());
                }
                NewLeader => {
                    let leader = world.leader().expect("one");
                    let next = (0..3).find(|server| ![leader, *voter].contains(server)).expect("a voter");
                    let (desk, id) = (world.desk(leader), world.id(next));
                    let outcome = world.ordered(desk, 1, ManageAction::Transfer(Some(id)));
                    assert_eq!(outcome, ManageOutcome::Transferred(id));
                    world.until("the next leader", |world| world.leader() == Some(next));
                }
                Wait(milliseconds) => world.run(*milliseconds * MS),
            }
            if matches!(event, Crash | Restart | Reconnect) {
                world.run(100 * MS);
                match event {
                    Reconnect => world.heal(),
                    _ => world.start(*voter),
                }
                world.run(400 * MS);
            }
        }
    }

    fn notices(&self) -> impl Iterator<Item = &Notice> {
        self.world.servers.iter().flat_map(|server| &server.notices)
    }

    /// Returns why a leader gave the voter's vote to another member, if one did.
    fn replacement(&self) -> Option<Reason> {
        let id = self.world.id(self.voter);
        self.notices().find_map(|notice| match notice {
            Notice::Step { step, .. } if step.demote.is_some_and(|(demoted, _)| demoted == id) => {
                Some(step.reason)
            }
            _ => None,
        })
    }

    /// Checks that `condition` becomes true about `wait` from now, and not before.
    #[track_caller]
    fn assert_after(&mut self, wait: Duration, row: &str, condition: impl Fn(&Scene) -> bool) {
        self.world.run(wait - MARGIN);
        assert!(!condition(self), "{row}: the wait is shorter than {wait:?}");
        self.world.run(2 * MARGIN);
        assert!(condition(self), "{row}: the wait is longer than {wait:?}");
    }
}

/// Checks for each history whether the leader considers the voter to be in a crash loop.
///
/// The standby joins only afterward, because it would otherwise get the vote at the first graceful stop.
fn assert_crash_loops(rows: &[(&[Event], bool)]) {
    for &(events, is_looping) in rows {
        let mut scene = Scene::after(events);
        scene.perform(&[Join, Wait(1_500)]);
        let expected = is_looping.then_some(Reason::CrashLoop);
        assert_eq!(scene.replacement(), expected, "wrong crash count after {events:?}");
        assert_eq!(scene.world.with_role(Voter).contains(&scene.voter), !is_looping, "after {events:?}");
    }
}

#[test]
fn u2_only_consecutive_crashes_count_toward_a_crash_loop() {
    assert_crash_loops(&[
        (&[Crash; 2], false),
        (&[Crash; 3], true),
        (&[Restart; 4], false),
        (&[Restart, Crash, Crash], false),
        (&[Crash, Crash, Restart], false),
        (&[Crash, Crash, Restart, Crash, Crash], false),
        (&[Crash, Crash, Crash, Restart], false),
        (&[Restart, Crash, Crash, Crash], true),
        // A new connection from the same process neither counts as a crash nor resets the count.
        (&[Crash, Crash, Reconnect], false),
        (&[Crash, Crash, Reconnect, Crash], true),
        // Followers count crashes too.
        (&[Crash, Crash, NewLeader, Crash], true),
    ]);
}

#[test]
fn u2_crashes_are_forgotten_after_twice_replace_after_without_a_restart() {
    assert_crash_loops(&[
        (&[Crash, Wait(9_000), Crash, Wait(9_000), Crash], true),
        (&[Crash, Crash, Wait(10_000), Crash, Crash], false),
        (&[Crash, Crash, Wait(5_000), Reconnect, Wait(5_000), Crash], false),
        (&[Crash, Crash, Crash, Wait(7_500)], true),
        (&[Crash, Crash, Crash, Wait(9_000)], false),
        (&[Crash, Crash, Crash, Wait(10_000), Crash, Crash], false),
        (&[Crash, Crash, Crash, Wait(10_000), Crash, Crash, Crash], true),
    ]);
}

/// Checks that the voter is replaced this many seconds after each history.
fn assert_replacements(rows: &[(&[Event], u32)]) {
    for &(events, seconds) in rows {
        let row = format!("after {events:?}");
        Scene::after(events).assert_after(seconds * SECOND, &row, |scene| scene.replacement().is_some());
    }
}

#[test]
fn u2_the_wait_for_an_unresponsive_voter_starts_over_when_it_responds_or_the_leader_changes() {
    assert_replacements(&[
        (&[Join, Wait(500), Isolate], 5),
        (&[Join, Wait(500), Isolate, Wait(3_000), Heal, Wait(1_500), Isolate], 5),
        (&[Join, Wait(500), Isolate, Wait(3_000), NewLeader], 5),
        (&[Join, Wait(500), Isolate, Wait(3_000), NewLeader, Wait(500), NewLeader], 5),
        // An earlier graceful stop doesn't make the next absence look like another one.
        (&[Restart, Join, Wait(500), Isolate], 5),
        // A new server shortens the wait, but only for the absence during which it joined.
        (&[Isolate, Wait(1_000), Join], 1),
        (&[Isolate, Wait(200), Join, Wait(100), Heal, Wait(2_000), Isolate], 5),
    ]);
}

#[test]
fn u2_the_wait_for_a_full_disk_starts_over_when_it_has_space_or_the_leader_changes() {
    assert_replacements(&[
        (&[Join, FillDisk], 5),
        (&[Join, FillDisk, Wait(3_000), FreeDisk, Wait(500), FillDisk], 5),
        (&[Join, FillDisk, Wait(3_000), NewLeader], 5),
    ]);
}

#[test]
fn u2_a_standby_must_become_stable_again_after_an_absence() {
    for (is_interrupted, is_replaced) in [(false, true), (true, false)] {
        let mut scene = Scene::after(&[Join, Wait(1_500), Isolate, Wait(3_500)]);
        let standby = 3;
        if is_interrupted {
            scene.world.crash(standby);
        }
        scene.world.run(1_700 * MS);
        if is_interrupted {
            scene.world.start(standby);
        }
        scene.world.run(800 * MS);
        assert_eq!(scene.replacement().is_some(), is_replaced, "interrupted: {is_interrupted}");
        scene.world.run(2 * SECOND);
        assert!(scene.replacement().is_some(), "interrupted: {is_interrupted}");
    }
}

#[test]
fn u2_each_loss_and_return_of_a_voter_is_reported_once() {
    let reports = |scene: &Scene| -> Vec<bool> {
        let is_lost = |notice: &Notice| match notice {
            Notice::Voter { is_lost, .. } => Some(*is_lost),
            _ => None,
        };
        scene.notices().filter_map(is_lost).collect()
    };
    let mut scene = Scene::after(&[]);
    for round in 1..=2 {
        scene.perform(&[Isolate]);
        scene.assert_after(5 * SECOND, &format!("loss {round}"), |scene| reports(scene).len() % 2 == 1);
        scene.perform(&[Wait(3_000), Heal, Wait(3_000)]);
        assert_eq!(reports(&scene), [true, false].repeat(round), "loss {round}");
    }
}

#[test]
fn u2_a_new_server_waits_for_a_missing_voter_again_after_it_lost_its_leader() {
    let limit = 3 * (REPLACE_AFTER + ELECTION_TIMEOUT.1);
    for loses_leader in [false, true] {
        let mut scene = Scene::after(&[]);
        // The leader can reach the voter, so it never replaces it.
        let new = 3;
        scene.world.cut(new, scene.voter);
        scene.perform(&[Join]);
        let is_waiting = |world: &World| world.status(new).notice.contains("stopping or not responding");
        if loses_leader {
            scene.world.run(4 * SECOND);
            scene.world.isolate(new);
            scene.world.run(2 * SECOND);
            scene.world.heal();
            scene.world.cut(new, scene.voter);
            scene.world.until("a leader", |world| world.status(new).leader.is_some());
        }
        scene.world.until("a wait for the voter", is_waiting);
        let row = format!("loses its leader: {loses_leader}");
        scene.assert_after(limit, &row, |scene| scene.world.status(new).is_ready());
    }
}

#[test]
fn u2_probes_keep_passing_during_each_election_for_a_limited_time() {
    let mut world = World::service(3);
    for round in 1..=2 {
        world.run(SECOND);
        let leader = world.leader().expect("one");
        let followers: Vec<usize> = (0..3).filter(|server| *server != leader).collect();
        // The followers stay connected, but can't finish an election while their frames are held back.
        world.stall(followers[0], followers[1], 4 * SECOND);
        world.crash(leader);
        world.run(5 * ELECTION_TIMEOUT.1 - 100 * MS);
        let status = world.status(followers[0]);
        assert!(status.passes_probe() && !status.is_ready(), "election {round}: {status:?}");
        world.run(MARGIN);
        assert!(!world.status(followers[0]).passes_probe(), "election {round}");
        world.start(leader);
        world.until_ready();
    }
}

#[test]
fn u3_a_stopping_server_waits_for_a_leader_for_as_long_as_its_role_requires() {
    let stop: fn() -> Input = || Input::HandOver;
    let leave: fn() -> Input = || Input::Leave;
    let election = ELECTION_TIMEOUT.1;
    for (row, is_voter, is_ephemeral, input, wait) in [
        ("a voter stops", true, false, stop, 5 * election),
        ("a voter leaves", true, false, leave, 5 * election),
        ("a standby stops", false, false, stop, election),
        ("a standby leaves", false, false, leave, 5 * election),
        ("an ephemeral voter stops", true, true, stop, settings().hand_over_timeout),
    ] {
        let mut scene = Scene::after(&[]);
        if is_ephemeral {
            let settings = scene.world.servers[scene.voter].autopilot.as_mut().expect("settings");
            settings.has_ephemeral_disk = true;
            scene.perform(&[Crash]);
        } else {
            scene.perform(&[Join, Wait(500)]);
        }
        let Scene { mut world, voter } = scene;
        let server = if is_voter { voter } else { 3 };
        world.isolate(server);
        world.until("a lost leader", |world| world.status(server).leader.is_none());
        // The wait counts from the start of the stop, however long the leader has been missing by then.
        world.run(SECOND);
        world.step(server, input());
        world.run(wait - MS);
        assert!(world.engine(server).is_handing_over(), "{row}: it exits before {wait:?}");
        world.run(100 * MS);
        assert!(!world.engine(server).is_handing_over(), "{row}: it still waits after {wait:?}");
    }
}

#[test]
fn u3_the_last_voter_warns_once_for_each_stop_that_it_waits_for_a_successor() {
    let mut world = World::new(0);
    for server in 0..2 {
        world.instance(&[0]);
        let settings = world.servers[server].autopilot.as_mut().expect("settings");
        (settings.voters, settings.has_ephemeral_disk) = (1, true);
    }
    world.start(0);
    world.until_ready();
    for server in 0..2 {
        world.step(server, Input::HandOver);
        world.run(2 * SECOND);
        let notices = world.servers[server].notices.iter();
        let warnings: Vec<_> = notices.filter(|it| matches!(it, Notice::AwaitsSuccessor(_))).collect();
        assert_eq!(warnings, [&Notice::AwaitsSuccessor(settings().hand_over_timeout)], "server {server}");
        if server == 0 {
            world.start(1);
            world.until("a successor", |world| !world.engine(0).is_handing_over());
            world.crash(0);
            world.until_ready();
        }
    }
}

#[test]
fn u4_rejections_count_from_the_start_again_after_a_long_interruption() {
    for (interruption, gives_up) in [(SECOND / 2, true), (4 * SECOND, false)] {
        let (mut world, _) = copied(true);
        // All of the voter's other seeds reject it, so it gives up after `replace_after`.
        world.servers[0].join = [6, 7, 8, 0].map(address).into();
        world.start(0);
        world.run(4 * SECOND);
        world.isolate(0);
        world.run(interruption);
        world.heal();
        world.run(4 * SECOND);
        assert_eq!(world.servers[0].stopped.is_some(), gives_up, "interrupted for {interruption:?}");
        world.run(4 * SECOND);
        assert_eq!(world.servers[0].stopped, Some(StopReason::MustJoinAgain), "{interruption:?}");
    }
}

#[test]
fn u5_a_member_waits_before_it_dials_its_seeds_each_time_it_cannot_reach_its_leader() {
    let Scene { mut world, voter } = Scene::after(&[]);
    // The seed is a second address of the leader. The voter needs it whenever the first doesn't resolve.
    let leader = world.leader().expect("one");
    let seed = Address::new("seed");
    world.servers[leader].alias = Some(seed.clone());
    world.step(voter, Input::Seeds(vec![seed]));
    for round in 1..=2 {
        world.run(5 * SECOND);
        world.servers[voter].unresolved.insert(address(leader));
        world.cut(voter, leader);
        world.heal();
        // The leader connects to the voter again, which accounts for one of the two connections.
        world.run(5 * ELECTION_TIMEOUT.1 - 100 * MS);
        assert_eq!(world.links_between(voter, leader), 1, "round {round}: the seed was dialed early");
        world.run(MARGIN);
        assert_eq!(world.links_between(voter, leader), 2, "round {round}: the seed wasn't dialed");
        world.servers[voter].unresolved.clear();
    }
}
