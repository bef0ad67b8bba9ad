//! Tests an operator who revokes one of a member's shards.

use std::time::Duration;

use atomix_resource::grant::Verdict;
use atomix_resource::revocation::{Handover, Revocation, Revoked, revoke};
use atomix_resource::{Bytes, Feature, Index, Registry};
use atomix_testkit::loopback::{Loopback, ready};
use test_histories::Client;

use super::team::{PATH, Team, deaf};
use crate::Loss;
use crate::shards::op::{Claim, Join, ShardsEvent};
use crate::shards::*;

const SECOND: Duration = Duration::from_secs(1);

fn revoked(team: &Team, revocation: Revocation) -> Handover {
    let Ok(Revoked::Begun(handover)) = ready(revoke(&team.operator, PATH, revocation)) else { panic!() };
    handover
}

/// Returns a process's guards in the order of their tokens.
fn guards(team: &Team, process: usize) -> Vec<Shard> {
    let mut guards = team.guards(process);
    guards.sort_by_key(Shard::token);
    guards
}

#[test]
fn only_the_shard_with_the_token_is_restarted_once_the_upgrade_is_finished() {
    let new = crate::register(Registry::new());
    for (registry, lost) in [(new.clone(), 2..3), (new.as_of(Feature::SingleRevocations.name(), 0), 0..3)] {
        let mut team = Team::at(Loopback::new(registry).audit::<Shards>(), 4);
        let process = team.start_with("a", |member| member, deaf);
        let guards = guards(&team, process);
        let handover = revoked(&team, Revocation::new().token(guards[2].token()));
        for (number, guard) in guards.iter().enumerate() {
            assert_eq!(guard.loss(), lost.contains(&number).then_some(Loss::Revoked));
        }
        team.settle();
        assert_eq!(ready(handover.completed()), Ok(()));
        team.advance(60 * SECOND);
        assert_eq!((team.starts(process), team.counts()), (4 + lost.len(), vec![4]));

        revoked(&team, Revocation::new());
        team.settle();
        assert_eq!(team.starts(process), 8 + lost.len(), "without a token, all shards are revoked");
    }
}

#[test]
fn each_revoked_shard_has_its_own_grace_period() {
    let mut team = Team::new(2);
    let process = team.start("a");
    let guards = guards(&team, process);
    revoked(&team, Revocation::new().token(guards[1].token()).grace(SECOND));
    team.settle();
    team.freeze(process, true);
    revoked(&team, Revocation::new().token(guards[0].token()).grace(60 * SECOND));
    team.advance(59 * SECOND);
    assert!(!team.session(process).state().is_final());
    team.advance(60 * SECOND);
    assert!(team.session(process).state().is_final(), "a member that keeps the shard loses its session");
}

/// A member of 0.2.0 sees only the resource's own events.
#[test]
fn an_older_member_is_asked_to_stop_only_that_shard_and_gets_the_time_to_do_so() {
    let mut team = Team::new(2);
    let process = team.start_with("a", |member| member.stop_timeout(90 * SECOND), deaf);
    let handover = revoked(&team, Revocation::new().token(guards(&team, process)[1].token()));
    let holder = &handover.holders()[0];
    assert_eq!(holder.grace, 90 * SECOND + holder.session_timeout / 2);

    let loopback = crate::register::loopback();
    let member = Client::<Shards>::open(&loopback, &Some(2.into()));
    member.run(Join { name: "a".into(), data: Bytes::new(), grace_ms: 0 }).unwrap();
    let process = member.sequence();
    let tokens = [0, 1].map(|shard: u32| -> Index {
        assert_eq!(member.run(Claim { process, shard: shard.into() }), Verdict::Granted(Some(2)));
        loopback.applied().0
    });
    member.events();
    let operator = loopback.session();
    let path = ready(atomix_resource::management::list(&operator, "/")).unwrap().remove(0).path;
    ready(revoke(&operator, &path, Revocation::new().token(tokens[1].0))).unwrap();
    assert_eq!(member.events(), [ShardsEvent::Recalled { process, grants: vec![(1.into(), tokens[1])] }]);
}
