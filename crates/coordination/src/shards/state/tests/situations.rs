//! Common histories that have too many steps for the exhaustive search, with their exact outcomes (L21, L32).

use super::fleet::Step::{self, Crash, Exit, Join, NewLeader, Upgrade, Wait};
use super::fleet::{Fleet, loads};
use super::server::{Rules, Settings};
use super::{Search, opening};
use crate::shards::op::Departure::{HandOver, Restart};

/// A service with 48 shards, whose promises are checked after every step.
struct Service {
    fleet: Fleet,
    history: Vec<Step>,
}

impl Service {
    /// Starts `healthy` members of release 0. A new name of each `failing` release then exits early.
    fn with(rules: Rules, grace_seconds: u64, healthy: usize, failing: &[usize]) -> Self {
        let grace = std::time::Duration::from_secs(grace_seconds);
        let mut fleet = Fleet::new(rules, Settings { shards: 48, grace, ..Settings::SMALL });
        let history = opening(healthy, failing);
        history.iter().for_each(|step| fleet.take(*step));
        Service { fleet, history }
    }

    /// Also waits until the grace periods of the failed names are over.
    fn new(healthy: usize, failing: &[usize]) -> Self {
        let mut service = Service::with(Rules::Current, 10, healthy, failing);
        service.take(&[wait(11)]);
        service
    }

    /// Takes the steps, and returns the number of shards of each member, in the order of their names.
    #[track_caller]
    fn take(&mut self, steps: &[Step]) -> Vec<usize> {
        steps.iter().for_each(|step| self.fleet.take(*step));
        self.history.extend(steps);
        let mut search = Search::default();
        search.check(&mut self.fleet, &self.history);
        search.assert_no_faults();
        loads(&self.fleet.server.shards()).into_values().collect()
    }
}

fn join(name: usize, release: usize) -> Step {
    Join { name, release }
}

fn hand_over(name: usize) -> Step {
    Exit { name, departure: HandOver }
}

fn wait(seconds: u64) -> Step {
    Wait { seconds }
}

#[test]
fn l32_a_fast_rollout_after_two_exits_gives_nobody_more_than_two_shares() {
    for (failing, fix) in [(0, 0), (1, 2)] {
        let mut service = Service::new(6, &[failing, failing]);
        service.fleet.costs.is_counted = true;
        let mut loads = Vec::new();
        for old in 0..6 {
            loads = service.take(&[join(8 + old, fix), wait(1), hand_over(old)]);
            assert!(loads.iter().all(|load| *load <= 16), "{loads:?}");
        }
        assert_eq!([loads, service.take(&[wait(13)])], [[8; 6]; 2]);
        assert!(service.fleet.costs.moves <= 2 * 48, "{} moves", service.fleet.costs.moves);
    }
}

#[test]
fn l21_a_scale_up_beside_a_canary_gets_its_share_and_leaves_the_pause_alone() {
    let mut service = Service::new(2, &[]);
    assert_eq!(service.take(&[join(2, 1), wait(100)]), [23, 24, 1]);
    assert_eq!(service.take(&[join(3, 0)])[2..], [1, 12]);
    assert_eq!(service.take(&[join(4, 0), join(5, 0), wait(19)])[2], 1);
    assert_eq!(service.take(&[wait(1)]), [8; 6]);
}

#[test]
fn l21_a_release_remains_the_longest_running_one_when_its_first_members_are_gone() {
    let mut service = Service::new(1, &[]);
    service.take(&[join(1, 1), join(2, 0), hand_over(0)]);
    assert_eq!(service.take(&[join(3, 0)])[2], 16);
}

#[test]
fn l21_a_member_gets_its_share_after_two_minutes_although_the_deployment_goes_on() {
    let mut service = Service::new(2, &[]);
    assert_eq!(service.take(&[join(2, 1), wait(70), join(3, 1), wait(49)])[2..], [1, 0]);
    assert_eq!(service.take(&[wait(1)])[2..], [12, 0]);
}

#[test]
fn l32_a_crashing_instance_gets_nothing_while_its_names_end_within_a_session_timeout() {
    for release in [0, 1] {
        let mut service = Service::new(2, &[release, release]);
        for name in 4..12 {
            assert_eq!(service.take(&[join(name, release), Crash { name }, wait(2)])[..2], [24, 24]);
        }
    }
}

#[test]
fn l32_a_broken_release_with_two_instances_leaves_the_old_members_their_shares() {
    let mut service = Service::new(4, &[]);
    for name in (4..30).step_by(2) {
        let start =
            [join(name, 1), join(name + 1, 1), wait(1), Crash { name }, Crash { name: name + 1 }, wait(2)];
        let loads = service.take(&start);
        assert!(loads[..4].iter().all(|load| *load >= 8), "{loads:?}");
    }
}

#[test]
fn l32_a_waiting_member_has_no_grace_period_and_its_shards_go_to_established_members() {
    let mut service = Service::new(2, &[0, 0]);
    assert_eq!(
        service.take(&[join(4, 0), join(5, 0), join(6, 0), join(7, 0), hand_over(0)]),
        [24, 6, 6, 6, 6]
    );
    assert_eq!(service.take(&[Exit { name: 4, departure: Restart }]), [30, 6, 6, 6]);
    assert_eq!(service.take(&[wait(10)]), [12; 4]);
}

#[test]
fn l32_a_new_name_waits_under_one_leader_and_then_replaces_its_predecessor() {
    let mut service = Service::with(Rules::Current, 600, 1, &[0]);
    service.take(&[join(2, 0), Exit { name: 2, departure: Restart }]);
    let loads = service.take(&[join(3, 0), wait(9), NewLeader, wait(9)]);
    assert_eq!(loads[3], 0, "a name that may be dead has shards");
    assert_eq!(service.take(&[wait(1)]), [24, 24], "the predecessor keeps shards");
}

#[test]
fn l32_the_longest_running_release_waits_only_if_it_is_crashing() {
    assert_eq!(Service::new(2, &[1, 1]).take(&[join(4, 0)]), [16, 16, 16]);
    let mut service = Service::new(2, &[0, 0]);
    assert_eq!(service.take(&[join(4, 0), wait(9)]), [24, 24, 0]);
    assert_eq!(service.take(&[wait(1)]), [16, 16, 16]);
}

#[test]
fn l32_a_member_that_joined_before_a_crash_was_noticed_waits_only_if_it_may_be_the_successor() {
    let waiting = |steps: &[Step]| {
        let mut service = Service::new(2, &[0]);
        service.take(&[&[join(3, 0)], steps, &[wait(5)]].concat());
        let shards = service.fleet.server.shards();
        shards.members.keys().filter(|id| shards.is_waiting(**id)).count()
    };
    assert_eq!(waiting(&[Crash { name: 3 }, join(4, 0)]), 1);
    assert_eq!(waiting(&[join(4, 0), Crash { name: 3 }]), 0);
}

#[test]
fn l32_a_crash_loop_ends_after_a_quiet_period() {
    assert_eq!(Service::new(2, &[0, 0]).take(&[wait(128), join(4, 0)]), [24, 24, 0]);
    assert_eq!(Service::new(2, &[0, 0]).take(&[wait(129), join(4, 0)]), [16, 16, 16]);
}

#[test]
fn l32_a_recovering_service_divides_its_shards_once() {
    let mut service = Service::new(0, &[0, 0]);
    let joins = Vec::from_iter((2..6).flat_map(|name| [join(name, 0), wait(1)]));
    assert_eq!(service.take(&joins), [12; 4]);
    for _ in 0..10 {
        assert_eq!(service.take(&[wait(1)]), [12; 4]);
    }
}

#[test]
fn l32_replacements_share_the_shards_that_were_reserved_for_a_crashed_service() {
    let mut service = Service::with(Rules::Current, 600, 0, &[0, 0]);
    assert_eq!(service.take(&[join(2, 0), wait(1), join(3, 0), wait(1), join(4, 0), wait(8)]), [16; 3]);
}

#[test]
fn l32_an_upgrade_keeps_the_crash_loop_and_its_waits() {
    let mut service = Service::with(Rules::V0_1_6, 0, 2, &[0, 0]);
    assert_eq!(service.take(&[join(4, 0), wait(5), Upgrade, join(5, 0), wait(4)]), [24, 24, 0, 0]);
    assert_eq!(service.take(&[wait(1)]), [16, 16, 16, 0]);
    assert_eq!(service.take(&[wait(5)]), [12; 4]);
}
