//! Tests of failing and slow handlers, operator actions, fencing tokens and limits.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use atomix_resource::fencing::{FenceRefusal, Fencing};
use atomix_resource::management::{delete, exists};
use atomix_resource::revocation::{Revocation, Revoked, end_session, revoke};
use atomix_resource::{Bytes, Handle, ResourceError, Sharing};
use atomix_testkit::loopback::ready;
use tokio::sync::watch;

use super::team::{GRACE, PATH, Team, deaf};
use crate::Loss;
use crate::shards::op::{Join, Remove};
use crate::shards::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a handler that returns only after the sender has sent `true`.
fn held_up() -> (watch::Sender<bool>, impl AsyncFnOnce(Shard) -> HandlerResult + Clone) {
    let (sender, mut receiver) = watch::channel(false);
    let handler = async move |shard: Shard| {
        shard.stopping().await;
        receiver.wait_for(|may_return| *may_return).await?;
        Ok(())
    };
    (sender, handler)
}

/// Makes a command that changes nothing, with the token of a guard.
fn write(team: &Team, guard: &impl Fencing) -> Result<(), ResourceError> {
    let target = ready(Handle::<Shards>::open(&team.operator, "/target", &Some(1.into()), Sharing::Shared))?;
    ready(target.fenced(guard).command(&Remove { name: "none".into() })).map(drop)
}

#[test]
fn a_handler_that_ends_by_itself_starts_again_with_a_backoff() {
    let endings: [fn() -> HandlerResult; 3] = [|| Ok(()), || Err("broken".into()), || panic!("on purpose")];
    for end in endings {
        let mut team = Team::new(2);
        let is_mended = Rc::new(Cell::new(false));
        let mended = is_mended.clone();
        let handler = async move |shard: Shard| {
            if shard.id().number() == Some(1) && !mended.get() { end() } else { deaf(shard).await }
        };
        let process = team.start_with("a", |member| member, handler);
        let healthy = team.guards(process).remove(0);
        for _ in 0..16 {
            team.advance(SECOND / 10);
        }
        // The backoffs are 100, 200, 400 and 800 ms.
        assert_eq!(team.starts(process), 1 + 5);
        assert_eq!(team.inspect().unowned, [(1.into(), Some("a".into()))]);
        is_mended.set(true);
        team.advance(2 * SECOND);
        assert_eq!((team.counts(), healthy.is_stopping()), (vec![2], false));
    }
}

#[test]
fn a_shard_waits_for_the_work_of_a_spawned_task() {
    let mut team = Team::new(2);
    let slow = team.start_with("a", |member| member.stop_timeout(SECOND), deaf);
    let [_, moving] = team.guards(slow).try_into().unwrap();
    // The task is busy on another thread, and so is not polled.
    let mut work = Box::pin(moving.run(std::future::pending::<()>()));
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(work.as_mut().poll(&mut cx).is_pending());
    let newcomer = team.start("b");
    team.advance(2 * SECOND);
    assert!(team.guards(newcomer).is_empty());
    assert_eq!(ready(work), Err(crate::Lost));
    team.advance(SECOND);
    assert_eq!(team.guards(newcomer).len(), 1);
}

#[test]
fn a_stopping_handler_can_still_write_and_is_dropped_after_its_time() {
    let mut team = Team::new(2);
    let slow = team.start_with("a", |member| member.stop_timeout(3 * SECOND), deaf);
    let [staying, moving] = team.guards(slow).try_into().unwrap();
    let newcomer = team.start("b");
    team.advance(2 * SECOND);
    assert_eq!((moving.is_stopping(), write(&team, &moving), team.counts()), (true, Ok(()), vec![2, 0]));
    team.advance(SECOND);
    assert_eq!((team.counts(), moving.loss()), (vec![1, 1], None));
    assert_eq!(ready(moving.run(async {})), Err(crate::Lost));

    let greatest = team.guards(newcomer)[0].token().into();
    let refusal = FenceRefusal::OutOfDate { token: moving.token().into(), greatest };
    assert_eq!(write(&team, &moving), Err(ResourceError::Fenced(refusal)));
    assert_eq!(write(&team, &staying), Ok(()), "a later grant of another shard does not matter");
}

#[test]
fn each_shard_of_a_leaving_member_moves_when_its_own_handler_has_stopped() {
    let mut team = Team::new(4);
    let handler = async |shard: Shard| {
        shard.stopping().await;
        if shard.id().number() == Some(0) { deaf(shard).await } else { Ok(()) }
    };
    let leaving = team.start_with("a", |member| member, handler);
    team.start("b");
    team.stop(leaving, Departure::HandOver);
    assert_eq!((team.counts(), team.outcome(leaving)), (vec![1, 3], None));
    assert_eq!(team.inspect().members[0].presence, Presence::Leaving);
    team.advance(5 * SECOND);
    assert_eq!((team.counts(), team.outcome(leaving)), (vec![0, 4], Some(Ok(()))));
}

#[test]
fn a_revoked_shard_is_granted_again_only_after_its_handler_has_gone() {
    let mut team = Team::new(1);
    let (may_return, handler) = held_up();
    let process = team.start_with("a", ShardMember::never_drop_handlers, handler);
    let guard = team.guards(process).remove(0);
    let revoked = ready(revoke(&team.operator, PATH, Revocation::new().grace(GRACE)));
    assert!(matches!(revoked, Ok(Revoked::Begun(_))));
    team.advance(GRACE - SECOND);
    assert_eq!((guard.loss(), team.starts(process), team.inspect().stopping), (Some(Loss::Revoked), 1, 1));
    may_return.send_replace(true);
    team.settle();
    team.advance(GRACE);
    assert_eq!((guard.loss(), team.starts(process), team.counts()), (Some(Loss::Revoked), 2, vec![1]));
}

#[test]
fn an_expelled_member_keeps_its_shards_until_its_session_has_ended() {
    let mut team = Team::new(2);
    let hung = team.start_with("a", |member| member.grace(Duration::ZERO), deaf);
    team.freeze(hung, true);
    let other = team.start("b");
    ready(end_session(&team.operator, team.session(hung).id())).unwrap().unwrap();
    team.settle();
    assert_eq!(team.starts(other), 0);
    team.expire(hung);
    assert_eq!(team.counts(), [0, 2]);
}

#[test]
fn a_removed_member_hands_over_and_ends() {
    let mut team = Team::new(2);
    let [first, standby, _] = ["a", "a", "b"].map(|name| team.start(name));
    assert_eq!(ready(team.shards.remove("a")), Ok(true));
    team.settle();
    assert_eq!(
        [first, standby].map(|process| team.outcome(process)),
        [0; 2].map(|_| Some(Err(ShardsError::Removed)))
    );
    assert_eq!(team.counts(), [0, 0, 2]);
}

#[test]
fn a_forced_deletion_waits_for_the_handlers_and_tokens_go_on_growing() {
    let mut team = Team::new(2);
    let table = ready(team.shards.table()).unwrap();
    let (may_return, handler) = held_up();
    let process = team.start_with("a", ShardMember::never_drop_handlers, handler);
    let guard = team.guards(process).remove(1);
    assert_eq!(ready(delete(&team.operator, PATH, false)), Err(ResourceError::InUse(PATH.into())));
    ready(delete(&team.operator, PATH, true)).unwrap();
    team.settle();
    assert_eq!((guard.loss(), table.end()), (Some(Loss::Withdrawn), Some(ResourceError::Deleted)));
    assert!(ready(exists(&team.operator, PATH)).unwrap().is_some() && table.owners().is_err());
    may_return.send_replace(true);
    team.settle();
    assert_eq!(team.outcome(process), Some(Err(ResourceError::Deleted.into())));

    team.shards = ready(DistributedShards::open(&team.operator, PATH, 2)).unwrap();
    let later = team.start("a");
    assert!(team.guards(later)[0].token() > guard.token());
    assert_eq!(write(&team, &guard), Err(ResourceError::Fenced(FenceRefusal::NoSuchLock)));
}

#[test]
fn servers_refuse_members_beyond_the_limits() {
    let team = Team::new(1);
    let handle = ready(Handle::<Shards>::open(&team.operator, PATH, &None, Sharing::Shared)).unwrap();
    let join = |name: &str, bytes| {
        let join = Join { name: name.into(), data: Bytes::from(vec![0; bytes]), grace_ms: u64::MAX };
        ready(handle.command(&join)).unwrap().1
    };
    assert_eq!(join("a\n", 0), Err(ShardsRefusal::BadName));
    assert_eq!(join("a", DATA_BYTES + 1), Err(ShardsRefusal::DataTooLarge));
    for is_active in [true, false] {
        for number in 0..MOST_MEMBERS {
            assert_eq!(join(&format!("{number:0NAME_BYTES$}"), DATA_BYTES), Ok(is_active));
        }
        assert_eq!(join("a", 0), Err(ShardsRefusal::TooManyMembers));
    }
    let found = team.inspect();
    assert!(postcard::to_allocvec(&found).unwrap().len() < atomix_resource::limits::REPLY_BYTES);
}

/// The handler borrows, and the member runs on any thread.
#[test]
fn a_member_can_be_spawned() {
    let team = Team::new(1);
    let shards = team.shards.clone();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let task = runtime.spawn(async move {
        let (found, mut was_found) = watch::channel(None);
        let stop = async {
            was_found.changed().await.unwrap();
            Departure::HandOver
        };
        let handler = async |shard: Shard| {
            found.send_replace(shards.owner(shard.id().clone()).await?);
            shard.stopping().await;
            Ok(())
        };
        shards.member("a", &"data".to_owned()).run_until(stop, handler).await.unwrap();
        found.send_replace(None)
    });
    assert_eq!(runtime.block_on(task).unwrap().unwrap().data().unwrap(), "data");
}
