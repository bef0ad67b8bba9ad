//! Tests of faults that affect one member, particular shards, or all members.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use atomix_resource::{NotDone, ResourceError};

use super::team::{Team, obedient};
use crate::shards::*;

pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) fn pass(team: &mut Team, seconds: u32) {
    (0..2 * seconds).for_each(|_| team.advance(SECOND / 2));
}

/// Starts a member whose handlers fail at once while the flag is set.
pub(super) fn start_sick(team: &mut Team, name: &str) -> Rc<Cell<bool>> {
    let is_sick = Rc::new(Cell::new(true));
    let flag = is_sick.clone();
    team.start_with(
        name,
        |member| member,
        async move |shard| if flag.get() { Err("wrong password".into()) } else { obedient(shard).await },
    );
    is_sick
}

pub(super) fn assigned(team: &Team) -> Vec<u32> {
    team.inspect().members.iter().map(|member| member.assigned).collect()
}

fn suspended(team: &Team) -> Vec<String> {
    let members = team.inspect().members.into_iter();
    members.filter(|member| member.suspension.is_some()).map(|member| member.name).collect()
}

/// Runs three members. Every 5 s, each restarts if it has a fatal shard. Returns the crashes of each.
fn crash_loop(team: &mut Team, rounds: u32, is_fatal: impl Fn(&str, u32) -> bool) -> [u32; 3] {
    let mut members = ["a", "b", "c"].map(|name| (name, team.start(name), 0));
    for _ in 0..rounds {
        let doomed = members.map(|(name, process, _)| {
            team.owned(process).iter().any(|shard| is_fatal(name, shard.number().unwrap()))
        });
        team.advance(5 * SECOND);
        for ((name, process, crashes), is_doomed) in members.iter_mut().zip(doomed) {
            if is_doomed {
                team.expire(*process);
                *process = team.start(name);
                *crashes += 1;
            }
        }
    }
    members.map(|(.., crashes)| crashes)
}

#[test]
fn l30_a_member_is_suspended_once_its_shards_have_run_elsewhere() {
    let mut team = Team::new(4);
    team.start("a");
    let is_sick = start_sick(&mut team, "b");
    pass(&mut team, 4);
    assert_eq!(assigned(&team), [2, 2], "a brief fault moves nothing");
    pass(&mut team, 6);
    assert_eq!(team.counts(), [4, 0]);
    assert!(suspended(&team).is_empty());
    pass(&mut team, 10);
    assert_eq!(suspended(&team), ["b"]);
    // The shards return after a minute, fail once, and leave again.
    pass(&mut team, 63);
    assert_eq!(team.counts(), [4, 0]);
    is_sick.set(false);
    pass(&mut team, 95);
    assert_eq!(team.counts(), [2, 2]);
}

#[test]
fn l30_a_shard_that_ends_processes_ends_one_heir_and_the_others_go_on() {
    // The first member keeps the shards 0 to 2.
    for poisoned in [&[0][..], &[2], &[0, 1]] {
        let mut team = Team::new(9);
        let [_, second, third] = crash_loop(&mut team, 24, |_, shard| poisoned.contains(&shard));
        assert_eq!([second + third, assigned(&team)[0]], [poisoned.len() as u32; 2], "{poisoned:?}");
        assert!(suspended(&team).is_empty());
    }
}

#[test]
fn a_member_that_keeps_crashing_is_suspended() {
    let mut team = Team::new(6);
    crash_loop(&mut team, 10, |name, _| name == "a");
    assert_eq!(assigned(&team), [0, 3, 3]);
    assert_eq!(suspended(&team), ["a"]);
}

#[test]
fn a_shard_that_fails_everywhere_has_one_trial() {
    let mut team = Team::new(6);
    let handler = async |shard: Shard| {
        if shard.id().number() == Some(0) { Err("bad data".into()) } else { obedient(shard).await }
    };
    let [other, _] = ["a", "b"].map(|name| team.start_with(name, |member| member, handler));
    // The failing shard was free, so it has moved at the join.
    assert_eq!(team.inspect().unowned, [(0.into(), Some("b".into()))]);
    let before = team.starts(other);
    pass(&mut team, 20);
    (0..70).for_each(|_| team.advance(5 * SECOND));
    assert_eq!((assigned(&team), team.starts(other) - before), (vec![3, 3], 1));
    team.start("c");
    assert_eq!(team.inspect().unowned, [(0.into(), Some("b".into()))], "a faulty shard stays");
}

#[test]
fn a_shared_fault_moves_nothing_and_neither_does_its_end() {
    let mut team = Team::new(4);
    let flags = ["a", "b"].map(|name| start_sick(&mut team, name));
    for second in 0..70 {
        flags.iter().for_each(|is_sick| is_sick.set(second < 30));
        pass(&mut team, 1);
        assert_eq!(assigned(&team), [2, 2]);
    }
    assert_eq!(team.counts(), [2, 2]);

    let mut team = Team::new(3);
    crash_loop(&mut team, 5, |_, _| true);
    assert_eq!(assigned(&team), [1, 1, 1]);

    let mut team = Team::new(4);
    team.start("a");
    team.start_with("b", |member| member, async |_| Err(ResourceError::NotDone(NotDone::OverQuota).into()));
    pass(&mut team, 20);
    assert_eq!(assigned(&team), [2, 2]);
}

#[test]
fn a_loan_ends_with_another_release_or_with_the_heir() {
    for is_mended in [true, false] {
        let mut team = Team::new(4);
        let heir = team.start("a");
        let sick = team.start_with("b", |member| member, async |_| Err("wrong password".into()));
        pass(&mut team, 20);
        if is_mended {
            team.stop(sick, Departure::Restart);
            team.start_with("b", |member| member.release("fixed"), obedient);
            assert_eq!(team.counts(), [2, 0, 2]);
        } else {
            team.stop(heir, Departure::HandOver);
            assert_eq!(assigned(&team), [4]);
        }
    }
}
