//! Tests of joins, departures, restarts and layout changes.

use std::time::Duration;

use atomix_resource::{ResourceError, Session};
use atomix_testkit::loopback::ready;

use super::team::{GRACE, PATH, Team, deaf, obedient};
use crate::register::bulk_loopback;
use crate::shards::*;

const MOMENT: Duration = Duration::from_millis(100);

#[test]
fn l21_a_join_moves_only_the_share_of_the_newcomer() {
    let mut team = Team::at(bulk_loopback(), 256);
    let mut taken = 0;
    for members in 1..=41 {
        let newcomer = team.start(&format!("member {members}"));
        assert!((256 / members..=256usize.div_ceil(members)).contains(&team.starts(newcomer)));
        taken += team.starts(newcomer);
        let starts: usize = (0..members).map(|process| team.starts(process)).sum();
        assert_eq!(starts, taken, "no other shard has moved");
    }
    assert!(team.counts().iter().all(|count| (6..=7).contains(count)), "{:?}", team.counts());
}

#[test]
fn a_member_without_a_shard_takes_over_from_one_that_leaves() {
    let mut team = Team::new(1);
    let [first, _] = ["a", "b"].map(|name| team.start(name));
    assert_eq!(team.counts(), [1, 0]);
    team.stop(first, Departure::HandOver);
    assert_eq!((team.outcome(first), team.counts()), (Some(Ok(())), vec![0, 1]));
}

#[test]
fn l22_a_restart_within_the_grace_period_moves_nothing() {
    let endings: [fn(&mut Team, usize); 3] =
        [|team, process| team.stop(process, Departure::Restart), Team::expire, Team::drop_future];
    for end in endings {
        let mut team = Team::new(10);
        let processes = ["a", "b", "c"].map(|name| team.start(name));
        for (process, name) in processes.into_iter().zip(["a", "b", "c"]) {
            let owned = team.owned(process);
            end(&mut team, process);
            team.advance(GRACE - MOMENT);
            assert_eq!(Vec::from_iter(team.inspect().unowned.into_iter().map(|(shard, _)| shard)), owned);
            let next = team.start(name);
            team.advance(GRACE);
            assert_eq!((team.owned(next), team.starts(next)), (owned.clone(), owned.len()));
            let owner = ready(team.shards.owner(owned[0].clone())).unwrap().unwrap();
            assert_eq!((owner.member(), owner.data().unwrap()), (name, format!("process {next}")));
        }
    }
}

#[test]
fn shards_move_when_the_grace_period_ends_or_the_member_is_removed() {
    let mut team = Team::new(6);
    let [first, second, _] = ["a", "b", "c"].map(|name| team.start(name));
    team.expire(first);
    assert!(matches!(team.outcome(first), Some(Err(ShardsError::Resource(ResourceError::NotDone(_))))));
    assert_eq!(team.inspect().members[0].presence, Presence::Absent(GRACE));
    team.advance(GRACE);
    assert_eq!(team.counts(), [0, 3, 3]);
    team.expire(second);
    assert_eq!([ready(team.shards.remove("b")), ready(team.shards.remove("b"))], [Ok(true), Ok(false)]);
    team.settle();
    assert_eq!(team.counts(), [0, 0, 6]);
}

#[test]
fn an_absent_member_gains_no_shard() {
    let mut team = Team::new(9);
    let [absent, leaving, _] = ["a", "b", "c"].map(|name| team.start(name));
    team.stop(absent, Departure::Restart);
    team.stop(leaving, Departure::HandOver);
    assert_eq!(team.counts(), [0, 0, 6]);
    team.start("a");
    assert_eq!(team.counts(), [0, 0, 5, 4]);
}

#[test]
fn a_second_process_with_a_name_waits_for_the_first() {
    let mut team = Team::new(4);
    let [first, _, second, third] = ["a", "b", "a", "a"].map(|name| team.start(name));
    let owned = team.owned(first);
    assert_eq!((team.counts(), team.inspect().members[0].standbys), (vec![2, 2, 0, 0], 2));
    team.stop(first, Departure::HandOver);
    assert_eq!(team.owned(second), owned);
    team.expire(second);
    assert_eq!(team.owned(third), owned);
}

#[test]
fn a_member_that_recovers_joins_again_and_does_not_displace_its_successor() {
    let mut team = Team::new(4);
    let client = team.loopback.recovering();
    let first = team.start_in(client.clone(), "a", |member| member, deaf);
    for counts in [vec![4], vec![0, 4]] {
        team.loopback.expire(client.id());
        team.settle();
        assert_eq!(team.guards(first).len(), 0);
        if counts.len() == 2 {
            team.start("a");
        }
        team.loopback.recover(&client);
        team.advance(Duration::from_secs(1));
        assert_eq!((team.counts(), team.outcome(first)), (counts, None));
    }
}

#[test]
fn l20_the_shards_of_a_frozen_member_move_only_with_the_end_of_its_session() {
    let mut team = Team::new(4);
    // Other members have a deadline (L29).
    let frozen = team.start_with("a", ShardMember::never_drop_handlers, obedient);
    team.freeze(frozen, true);
    team.start("b");
    team.advance(10 * GRACE);
    assert_eq!((team.counts(), team.inspect().stopping), (vec![4, 0], 2));
    team.expire(frozen);
    assert_eq!(team.counts(), [0, 2], "the handover does not wait for the grace period");
    team.advance(GRACE);
    team.freeze(frozen, false);
    assert_eq!(team.counts(), [0, 4]);
}

#[test]
fn a_handover_to_a_member_that_leaves_meanwhile_returns_the_shards() {
    let mut team = Team::new(6);
    let slow = ["a", "b"].map(|name| team.start(name));
    let owned = slow.map(|process| team.owned(process));
    slow.iter().for_each(|process| team.freeze(*process, true));
    let newcomer = team.start("c");
    team.stop(newcomer, Departure::HandOver);
    slow.iter().for_each(|process| team.freeze(*process, false));
    assert_eq!(slow.map(|process| team.owned(process)), owned);
}

#[test]
fn a_member_that_stops_while_shards_are_offered_to_it_starts_no_handler() {
    let mut team = Team::new(1);
    let [first, second, _] = ["a", "b", "c"].map(|name| team.start(name));
    team.freeze(second, true);
    team.stop(first, Departure::HandOver);
    team.stop(second, Departure::HandOver);
    team.freeze(second, false);
    assert_eq!((team.outcome(second), team.starts(second), team.counts()), (Some(Ok(())), 0, vec![0, 0, 1]));
}

#[test]
fn the_last_member_can_leave_and_a_later_one_gets_all_shards() {
    let mut team = Team::new(3);
    let only = team.start("a");
    team.stop(only, Departure::HandOver);
    let found = team.inspect();
    assert_eq!((team.outcome(only), found.members, found.owned), (Some(Ok(())), vec![], 0));
    team.start("b");
    assert_eq!(team.counts(), [0, 3]);
}

#[test]
fn l23_no_key_has_two_owners_while_the_number_of_shards_changes() {
    let mut team = Team::new(4);
    let table = ready(team.shards.table()).unwrap();
    let [slow, quick] = ["a", "b"].map(|name| team.start(name));
    let kept = team.owned(slow);
    let mut keys = (0..).map(|number| format!("key {number}"));
    let moves = |key: &String| Layout::from(8).shard_of(key) > Some(3.into());
    let key = keys.find(|key| moves(key) && team.guards(slow)[0].contains(key)).unwrap();
    team.freeze(slow, true);
    ready(team.shards.set_layout(8)).unwrap();
    team.settle();
    assert_eq!((team.counts(), team.inspect().is_resizing), (vec![2, 0], true));
    assert_eq!(table.owner_of(&key).unwrap().unwrap().shard(), &kept[0]);

    team.freeze(slow, false);
    assert_eq!((team.counts(), &team.owned(slow)[..2]), (vec![4, 4], &kept[..]));
    assert!(team.guards(quick).iter().all(|guard| guard.count() == Some(8)));
    assert_eq!(
        table.owner_of(&key).unwrap().map(|owner| owner.shard().clone()),
        Layout::from(8).shard_of(&key)
    );
    assert_eq!(table.owner_of(&key).unwrap(), ready(team.shards.owner_of(&key)).unwrap());
}

#[test]
fn new_names_get_owners_and_disturb_no_other_shard() {
    let mut team = Team::new(Layout::names(["eu", "us"]));
    let [first, second] = ["a", "b"].map(|name| team.start(name));
    let kept = team.guards(first).remove(0);
    ready(team.shards.set_layout(Layout::names(["af", "as", "eu", "oc"]))).unwrap();
    team.settle();
    assert_eq!((team.counts(), kept.id().name(), kept.is_stopping()), (vec![2, 2], Some("eu"), false));
    assert!(!team.owned(second).contains(&"us".into()));
    assert_eq!(ready(team.shards.owner_of("eu")).unwrap().unwrap().token(), kept.token());
    assert_eq!(ready(team.shards.owner_of("us")), Ok(None));
}

#[test]
fn another_layout_is_refused_until_the_layout_was_set() {
    let team = Team::new(4);
    let open = |count| ready(DistributedShards::<()>::open(&team.operator, PATH, count)).map(drop);
    assert_eq!(open(8).unwrap_err().to_string(), "/shards was created with the configuration 4, not 8");
    ready(team.shards.set_layout(8)).unwrap();
    assert_eq!((open(4), ready(team.shards.layout())), (Ok(()), Ok(8.into())));
    assert!(open(0).unwrap_err().to_string().contains("between 1 and 16384"));
}

#[test]
fn a_table_that_begins_late_has_all_pages_and_follows_a_dead_member() {
    let mut team = Team::at(bulk_loopback(), 1_200);
    let first = team.start_with("a", |member| member.grace(Duration::ZERO), obedient);
    team.start("b");
    let table = ready(team.shards.table()).unwrap();
    let owned_by = |name| table.owners().unwrap().iter().filter(|owner| owner.member() == name).count();
    assert_eq!([owned_by("a"), owned_by("b")], [600, 600]);
    team.expire(first);
    ready(table.refresh()).unwrap();
    assert_eq!([owned_by("a"), owned_by("b")], [0, 1_200]);
}
