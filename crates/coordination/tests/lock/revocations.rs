//! Tests an operator's revocation of exclusive locks, read locks, permits and leaderships (L19).

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use atomix_coordination::legacy::lock::LockState;
use atomix_coordination::{
    DistributedCountDownLatch, DistributedLeaderElection, DistributedLock, DistributedReadWriteLock,
    DistributedSemaphore, Loss, register,
};
use atomix_resource::management::{delete, exists};
use atomix_resource::revocation::{Handover, Revocation, Revoked, end_session, revoke};
use atomix_resource::{Handle, Registry, ResourceError, Session, SessionId, Sharing};
use atomix_testkit::loopback::{Loopback, ready};

use crate::support::{lock, loopback, open, poll};

fn begun(operator: &Arc<dyn Session>, path: &str, revocation: Revocation) -> Handover {
    match ready(revoke(operator, path, revocation)) {
        Ok(Revoked::Begun(handover)) => handover,
        other => panic!("{other:?}"),
    }
}

fn legacy_lock(loopback: &Loopback) -> DistributedLock {
    let session = loopback.session();
    DistributedLock::from_legacy(
        &ready(Handle::<LockState>::open(&session, "/lock", &(), Sharing::Shared)).unwrap(),
    )
}

#[test]
fn l19_the_next_in_line_gets_a_revoked_lock_when_its_holder_lets_go() {
    for open_lock in [lock, legacy_lock] {
        let loopback = loopback();
        let operator = loopback.session();
        let (first, second, third) = (open_lock(&loopback), open_lock(&loopback), open_lock(&loopback));
        let guard = ready(first.lock()).unwrap();
        let mut own = Box::pin(first.lock());
        let (mut next, mut last) = (Box::pin(second.lock()), Box::pin(third.lock()));
        let meant = Revocation::new().token(guard.token());

        let handover = begun(&operator, "lock", meant);
        assert_eq!(guard.loss(), Some(Loss::Revoked));
        assert!(poll(&mut next).is_pending() && poll(&mut Box::pin(handover.completed())).is_pending());
        drop(guard);
        ready(handover.completed()).unwrap();
        let next = ready(next).unwrap();

        assert!(matches!(ready(revoke(&operator, "/lock", meant)), Ok(Revoked::OtherHolder)), "a retry");
        loopback.advance(Duration::from_secs(60));
        assert_eq!(next.loss(), None);
        assert!(poll(&mut last).is_pending() && poll(&mut own).is_pending());
        drop(next);
        drop(ready(last).unwrap());
        assert_eq!(ready(own).unwrap().loss(), None, "the former holder comes last, and has its session");
    }
}

#[test]
fn a_task_that_keeps_its_revoked_guard_does_not_wait_for_itself() {
    let loopback = loopback();
    let lock = lock(&loopback);
    let guard = ready(lock.lock()).unwrap();
    begun(&loopback.session(), "/lock", Revocation::new());
    ready(guard.lost());
    assert!(ready(lock.lock()).unwrap().token() > guard.token());
}

#[test]
fn several_holders_are_revoked_only_by_name_or_all_together() {
    let loopback = loopback();
    let (operator, sessions) = (loopback.session(), [loopback.session(), loopback.session()]);
    let permits = sessions.each_ref().map(|session| {
        let semaphore = ready(DistributedSemaphore::open(session, "/permits", 3)).unwrap();
        ready(semaphore.acquire(1)).unwrap()
    });
    let shares = sessions.each_ref().map(|session| {
        ready(ready(DistributedReadWriteLock::open(session, "/shares")).unwrap().read()).unwrap()
    });
    assert!(matches!(ready(revoke(&operator, "/permits", Revocation::new())), Ok(Revoked::SeveralHolders)));

    let handover = begun(&operator, "/permits", Revocation::new().session(sessions[1].id()));
    let [holder] = handover.holders() else { panic!("{handover:?}") };
    assert_eq!((holder.session, holder.grace), (sessions[1].id(), holder.session_timeout / 2));
    assert_eq!(permits.each_ref().map(|permit| permit.loss()), [None, Some(Loss::Revoked)]);
    let semaphore = ready(DistributedSemaphore::open(&sessions[1], "/permits", 3)).unwrap();
    assert_eq!(ready(semaphore.acquire(1)).unwrap().loss(), None, "a later permit is valid");
    assert_eq!(shares.each_ref().map(|share| share.loss()), [None, None]);

    assert_eq!(begun(&operator, "/shares", Revocation::new().all()).holders().len(), 2);
    assert_eq!(shares.each_ref().map(|share| share.loss()), [Some(Loss::Revoked); 2]);
}

#[test]
fn l19_a_deposed_leader_stands_behind_the_standby() {
    let loopback = loopback();
    let open = || ready(DistributedLeaderElection::open(&loopback.session(), "/service")).unwrap();
    let (first, second) = (open(), open());
    let leadership = ready(ready(first.on_election()).unwrap().next()).unwrap();
    let mut again = ready(first.on_election()).unwrap();
    let mut standby = ready(second.on_election()).unwrap();

    begun(&loopback.session(), "/service", Revocation::new().token(leadership.epoch()));
    assert_eq!(ready(first.is_leader(leadership.epoch())), Ok(false));
    assert!(poll(&mut Box::pin(standby.next())).is_pending());
    drop(leadership);
    let leadership = ready(standby.next()).unwrap();
    assert!(poll(&mut Box::pin(again.next())).is_pending());
    assert_eq!(ready(first.evict(leadership.epoch())), Ok(true));
    assert_eq!(leadership.loss(), Some(Loss::Withdrawn));
}

#[test]
fn l19_an_expelled_session_gets_no_lock_and_a_snapshot_keeps_the_grace_period() {
    for open_lock in [lock, legacy_lock] {
        let loopback = loopback();
        let operator = loopback.session();
        let guard = ready(open_lock(&loopback).lock()).unwrap();
        let waiter = loopback.session();
        let _waits = Box::pin(open(&waiter).lock());
        let mut next = Box::pin(open_lock(&loopback).lock());

        begun(&operator, "/lock", Revocation::new().grace(Duration::from_secs(1)));
        let ending = ready(end_session(&operator, waiter.id())).unwrap().unwrap();
        let before = loopback.snapshot_and_restore(register(Registry::new()));
        loopback.advance(Duration::from_secs(2));
        assert!(poll(&mut next).is_pending(), "an expelled holder keeps its lock");
        assert_ne!(loopback.snapshot_and_restore(register(Registry::new())), before);
        assert!(poll(&mut Box::pin(ending.completed())).is_pending());

        drop(guard);
        assert!(matches!(poll(&mut next), Poll::Ready(Ok(_))));
        loopback.advance(ending.timeout());
        ready(ending.completed()).unwrap();
        assert!(waiter.state().is_final());
    }
}

#[test]
fn l19_a_holder_that_keeps_its_guard_loses_the_lock_after_grace_period_and_timeout() {
    let loopback = loopback();
    let _guard = ready(lock(&loopback).lock()).unwrap();
    let waiter = lock(&loopback);
    let mut next = Box::pin(waiter.lock());
    let handover = begun(&loopback.session(), "/lock", Revocation::new());
    let [holder] = handover.holders() else { panic!("{handover:?}") };
    let moment = Duration::from_millis(1);
    loopback.advance(holder.grace + holder.session_timeout - moment);
    assert!(poll(&mut next).is_pending());
    loopback.advance(moment);
    assert!(matches!(poll(&mut next), Poll::Ready(Ok(_))));
    ready(handover.completed()).unwrap();
}

#[test]
fn a_lock_that_is_being_deleted_can_be_revoked() {
    let loopback = loopback();
    let operator = loopback.session();
    let guard = ready(lock(&loopback).lock()).unwrap();
    ready(delete(&operator, "/lock", true)).unwrap();
    assert_eq!(guard.loss(), Some(Loss::Withdrawn));
    let handover = begun(&operator, "/lock", Revocation::new());
    drop(guard);
    ready(handover.completed()).unwrap();
    assert_eq!(ready(exists(&operator, "/lock")), Ok(None));
}

#[test]
fn an_order_without_a_target_changes_nothing() {
    let loopback = loopback();
    let operator = loopback.session();
    let _lock = open(&operator);
    let _latch = ready(DistributedCountDownLatch::open(&operator, "/latch", 1)).unwrap();
    let revoke = |path| ready(revoke(&operator, path, Revocation::new()));
    assert!(matches!((revoke("/lock"), revoke("/none")), (Ok(Revoked::NotHeld), Ok(Revoked::NotHeld))));
    assert_eq!(ready(exists(&operator, "/none")), Ok(None));
    assert!(matches!(revoke("/latch"), Err(ResourceError::Declined(text)) if text.contains("`latch`")));
    assert!(matches!(revoke("/a//b"), Err(ResourceError::BadPath(_))));
    assert!(matches!(ready(end_session(&operator, SessionId(u64::MAX))), Ok(None)));
    assert!(matches!(ready(end_session(&operator, operator.id())), Err(ResourceError::Declined(_))));
}

#[test]
fn earlier_servers_are_called_too_old() {
    let loopback = Loopback::new(register(Registry::new()).as_of("(revocations)", 0));
    let operator = loopback.session();
    let guard = ready(lock(&loopback).lock()).unwrap();
    let refused = ready(revoke(&operator, "/lock", Revocation::new())).unwrap_err();
    assert!(refused.is_not_done() && refused.to_string().contains("too old"), "{refused}");
    assert_eq!(ready(end_session(&operator, SessionId(1))).unwrap_err(), refused);
    assert_eq!(guard.loss(), None);
}

#[test]
fn a_reply_names_operator_and_clients_within_bounds() {
    let loopback = loopback();
    let operator = loopback.session();
    let sessions: Vec<_> = (0..101).map(|_| loopback.session()).collect();
    let read = |session| ready(ready(DistributedReadWriteLock::open(session, "/shares")).unwrap().read());
    let _shares: Vec<_> = sessions.iter().map(|session| read(session).unwrap()).collect();

    let handover = begun(&operator, "/shares", Revocation::new().all().grace(Duration::MAX));
    let [first, .., last] = handover.holders() else { panic!("{handover:?}") };
    assert_eq!(handover.operator().session, operator.id());
    assert_eq!(first.client.as_ref().map(|client| client.session), Some(sessions[0].id()));
    assert_eq!((last.session, &last.client), (sessions[100].id(), &None));
    assert_eq!(first.grace, Duration::from_hours(24));

    let ending = ready(end_session(&operator, last.session)).unwrap().unwrap();
    assert_eq!((ending.client().session, ending.operator().session), (last.session, operator.id()));
}
