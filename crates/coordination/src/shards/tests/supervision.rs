//! Tests of hung members, and of how shards are spread in small layouts and during deployments.

use atomix_resource::Registry;
use atomix_testkit::loopback::{Loopback, ready};

use super::health::{SECOND, pass};
use super::team::{Team, deaf, obedient};
use crate::shards::layout::rank_of;
use crate::shards::*;
use crate::{Loss, register};

#[test]
fn l29_a_shard_of_a_member_that_hangs_moves_after_the_end_of_its_session() {
    let mut team = Team::new(2);
    let hung = team.start("a");
    let guards = team.guards(hung);
    team.freeze(hung, true);
    let other = team.start("b");
    pass(&mut team, 9);
    assert!(guards.iter().all(|guard| guard.loss().is_none()));
    team.loopback.snapshot_and_restore(register(Registry::new()));
    pass(&mut team, 2);
    assert!(guards.iter().any(|guard| guard.loss() == Some(Loss::Withdrawn)));
    assert_eq!(team.starts(other), 0);
    team.expire(hung);
    assert_eq!(team.counts(), [0, 2], "no grace period follows");
}

#[test]
fn a_member_that_never_drops_handlers_has_no_deadline() {
    let mut team = Team::new(2);
    let slow = team.start_with("a", ShardMember::never_drop_handlers, deaf);
    team.start("b");
    pass(&mut team, 60);
    assert_eq!(team.owned(slow).len(), 2);
}

#[test]
fn the_remainder_goes_to_the_lowest_ranks_in_whichever_order_members_join() {
    let mut names = ["a", "b", "c", "d", "e", "f"];
    let mut by_rank = names;
    by_rank.sort_by_key(|name| rank_of(super::team::PATH, name));
    by_rank[..2].sort_unstable();
    for _ in 0..names.len() {
        names.rotate_left(1);
        let mut team = Team::new(2);
        names.into_iter().for_each(|name| _ = team.start(name));
        let owners = team.inspect().members.into_iter().filter(|member| member.owned > 0);
        assert_eq!(Vec::from_iter(owners.map(|member| member.name)), by_rank[..2]);
    }
}

#[test]
fn a_deployment_with_releases_moves_each_shard_once() {
    let mut team = Team::new(24);
    let old = ["a", "b", "c", "d"].map(|name| team.start(name));
    let mut new = Vec::new();
    for process in old {
        new.push(team.start_with(&format!("new-{process}"), |member| member.release("2"), obedient));
        team.loopback.snapshot_and_restore(register(Registry::new()));
        team.stop(process, Departure::HandOver);
    }
    assert_eq!(team.counts(), [0, 0, 0, 0, 6, 6, 6, 6]);
    assert_eq!(new.iter().map(|process| team.starts(*process)).sum::<usize>(), 24);

    // A canary gets one shard at once, and its share after the pause.
    let canary = team.start_with("canary", |member| member.release("3"), obedient);
    team.advance(119 * SECOND);
    assert_eq!(team.starts(canary), 1);
    team.advance(SECOND);
    assert!(team.owned(canary).len() >= 4);
}

#[test]
fn a_member_does_not_join_until_an_upgrade_enables_its_terms() {
    let team = Team::at(Loopback::new(register(Registry::new()).as_of("std/shards", 14)), 4);
    let error = ready(team.shards.member("a", &Default::default()).run(async |_| Ok(()))).unwrap_err();
    assert!(error.is_not_done() && error.to_string().contains("`atomix upgrade finish`"), "{error}");
}
