//! Tests of how 0.1.3 suspends members, and of upgrading from those rules.

use atomix_resource::{Feature, NotDone, Registry, ResourceError};
use atomix_testkit::loopback::Loopback;

use super::bytes;
use super::health::{assigned, pass, start_sick};
use super::team::{Team, obedient};
use crate::register;
use crate::shards::layout::rank_of;
use crate::shards::op::{Fail, Join, JoinWith, Terms};
use crate::shards::*;

fn old_registry() -> Registry {
    let later = [Feature::Evidence, Feature::OneShare, Feature::EvenShares, Feature::ShardBounds];
    later.into_iter().fold(register(Registry::new()), |registry, feature| registry.as_of(feature.name(), 0))
}

pub(super) fn old_team(shards: u32) -> Team {
    Team::at(Loopback::new(old_registry()).audit::<Shards>(), shards)
}

#[test]
fn after_an_upgrade_a_suspension_gives_way_to_trials() {
    let mut team = old_team(4);
    team.start("a");
    start_sick(&mut team, "b");
    pass(&mut team, 10);
    team.loopback.snapshot_and_restore(register(Registry::new()));
    pass(&mut team, 10);
    assert_eq!(team.counts(), [4, 0]);
    pass(&mut team, 70);
    assert_eq!(team.counts(), [4, 0]);
    assert!(team.inspect().members[1].suspension.as_ref().unwrap().starts_with("its shards run only"));
}

#[test]
fn a_member_whose_handlers_fail_is_suspended_and_returns_on_probation() {
    let mut team = old_team(6);
    team.start("a");
    let is_sick = start_sick(&mut team, "b");
    pass(&mut team, 4);
    assert_eq!(assigned(&team), [3, 3], "a brief fault moves nothing");
    pass(&mut team, 6);
    team.loopback.snapshot_and_restore(old_registry());
    assert_eq!(team.counts(), [6, 0]);
    assert_eq!(
        team.inspect().members[1].suspension.as_deref(),
        Some("most of its handlers keep failing: wrong password")
    );
    // The first probation fails, so the next suspension lasts a minute.
    pass(&mut team, 45);
    is_sick.set(false);
    pass(&mut team, 35);
    assert_eq!(team.counts(), [6, 0]);
    pass(&mut team, 20);
    assert_eq!(team.counts(), [5, 1]);
    pass(&mut team, 60);
    assert_eq!(team.counts(), [3, 3]);
}

#[test]
fn neither_a_shared_fault_nor_one_bad_shard_suspends_a_member() {
    let mut team = old_team(6);
    let _all_fail = ["a", "b"].map(|name| start_sick(&mut team, name));
    pass(&mut team, 60);
    assert_eq!(assigned(&team), [3, 3]);

    let mut team = old_team(6);
    let handler = async |shard: Shard| {
        if shard.id().number() == Some(0) { Err("bad data".into()) } else { obedient(shard).await }
    };
    ["a", "b"].into_iter().for_each(|name| _ = team.start_with(name, |member| member, handler));
    pass(&mut team, 60);
    assert_eq!(assigned(&team), [3, 3]);
}

#[test]
fn a_shard_that_fails_everywhere_moves_once_and_a_full_quota_moves_none() {
    let mut team = old_team(1);
    let _all_fail = ["a", "b", "c", "d"].map(|name| start_sick(&mut team, name));
    pass(&mut team, 25);
    assert_eq!(team.inspect().members.iter().filter(|member| member.suspension.is_some()).count(), 1);

    let mut team = old_team(6);
    team.start("a");
    team.start_with("b", |member| member, async |_| Err(ResourceError::NotDone(NotDone::OverQuota).into()));
    pass(&mut team, 20);
    assert_eq!(assigned(&team), [3, 3]);
}

#[test]
fn a_standby_with_another_release_ends_a_suspension() {
    let mut team = old_team(4);
    team.start("a");
    let sick = team.start_with("b", |member| member, async |_| Err("wrong password".into()));
    pass(&mut team, 10);
    let mended = team.start_with("b", |member| member.release("fixed"), obedient);
    assert_eq!(assigned(&team), [4, 0]);
    team.stop(sick, Departure::Restart);
    assert_eq!(team.owned(mended).len(), 2);
}

#[test]
fn a_member_that_keeps_restarting_is_suspended_until_it_has_another_release() {
    let mut team = old_team(4);
    let sound = team.start("a");
    for owned in [2, 2, 4] {
        let crashing = team.start("b");
        pass(&mut team, 2);
        team.expire(crashing);
        assert_eq!(team.owned(sound).len(), owned);
    }
    let again = team.start("b");
    assert_eq!(team.owned(again), []);
    team.expire(again);
    let mended = team.start_with("b", |member| member.release("fixed"), obedient);
    assert_eq!(team.owned(mended).len(), 2);
}

#[test]
fn an_instance_that_keeps_crashing_under_new_names_gets_no_further_shards() {
    let mut team = old_team(4);
    let sound = team.start("a");
    for number in 0..12 {
        let crashing = team.start(&format!("b{number}"));
        pass(&mut team, 4);
        assert!(number < 3 || team.starts(crashing) == 0, "{number}");
        team.expire(crashing);
    }
    assert_eq!(team.owned(sound).len(), 4);
    let mended = team.start_with("c", |member| member.release("fixed"), obedient);
    pass(&mut team, 135);
    assert_eq!(team.owned(mended).len(), 2);
}

#[test]
fn the_last_member_gets_all_shards_although_it_is_suspended() {
    let mut team = old_team(4);
    let sound = team.start("a");
    start_sick(&mut team, "b");
    pass(&mut team, 10);
    team.stop(sound, Departure::HandOver);
    assert_eq!(assigned(&team), [4]);
}

#[test]
fn golden_bytes_of_supervision() {
    let terms = Terms { stop_timeout_ms: Some(5), release: Some("r".into()), rank: 7 };
    let join = JoinWith { join: Join { name: "m".into(), data: "d".into(), grace_ms: 3 }, terms };
    assert_eq!(
        bytes(&(join, Fail { claim: atomix_resource::Sequence(4), error: "e".into() })),
        b"\x01m\x01d\x03\x01\x05\x01\x01r\x07\x04\x01e"
    );
    assert_eq!(rank_of("/orders", "web-1"), 6_507_472_020_256_207_577);

    let mut team = old_team(4);
    team.start("a");
    start_sick(&mut team, "b");
    pass(&mut team, 10);
    team.start_with("c", |member| member.release("2"), obedient);
    let snapshot = team.loopback.snapshot();
    let reason = snapshot.windows(9).rposition(|text| text == b"process 2").unwrap();
    assert_eq!(
        snapshot[reason..].escape_ascii().to_string(),
        concat!(
            r"process 2\x90N;\x00\x00\x04\x00\x00\x03\x04\x02\x05\x06\x00\x00\x00\x01\x03\x04\x02\x05",
            r"\x07\x00\x00\x00\x02\x03\x04\x02\x058\x00\x00\x00\x03\x03\x04\x02\x057\x00\x00\x04\x03",
            r"\x04\x03\x00\x00\x03\x04\x04\x00\x01\x03\x04\t\x00\x03\x03\x04\n\x00\x02\x04\x06\x077",
            r"88\x00\x00\x00!\x03\x03\x04\x02\x01\x88\'\x00\xc2\x90\xd3\xb0\xc9\x90\xc5\xd3%\x00\n\x0b",
            r"\x02\x01\x88\'\x00\xf3\xf9\xaf\xa4\xb3\x89\xb2\xdft\x009:\x02\x01\x88\'\x01\x012\xfd\xb7",
            r"\xc2\x83\xd1\x82\xb3\xa0\xbc\x01\x90N\x00\x00\x00\x01\xd0\xf7\x07\x01\n\xd0\xf7\x07\x00",
            r"\x01\x01b\x011most of its handlers keep failing: wrong password\xc0>\x01\x00\x02\x00\x02",
            r"\x00\x00\xc0>\x00\x03\x00\x00\x94#\xc0>\x00\xa8F\x00\x01\x01b\xf0\xa8\x02\x01\x08\xf0",
            r"\xa8\x02\x00\xd9\x01\x00\x00\x00\x00\x00\x00",
        )
    );
}
