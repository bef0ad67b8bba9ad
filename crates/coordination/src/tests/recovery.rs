//! Tests how locks and elections behave when their client recovers from a lost session (S14).

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix_resource::{NotDone, ResourceError, Session};
use atomix_session::RecoveringSession;
use atomix_testkit::loopback::{Loopback, ready, started};

use crate::register::loopback;
use crate::{DistributedLeaderElection, DistributedLock, DistributedSemaphore, LockError};

fn client() -> (Loopback, Arc<RecoveringSession>, Arc<dyn Session>) {
    let loopback = loopback();
    let client = loopback.recovering();
    (loopback, client.clone(), client)
}

fn not_done(reason: NotDone) -> LockError {
    LockError::Resource(ResourceError::NotDone(reason))
}

#[test]
fn s14_no_session_opens_while_a_guard_is_held() {
    let (loopback, client, session) = client();
    let lock = ready(DistributedLock::open(&session, "/lock")).unwrap();
    let semaphore = ready(DistributedSemaphore::open(&session, "/permits", 2)).unwrap();
    let guard = ready(lock.lock()).unwrap();
    let permit = ready(semaphore.acquire(1)).unwrap();
    assert_eq!(*client.guards().borrow(), 2);
    loopback.expire(client.id());
    assert_eq!(guard.valid_for(), Duration::ZERO);
    // Retrying does not help: the program has to drop the guards first.
    assert_eq!(ready(lock.try_lock()).unwrap_err(), not_done(NotDone::SessionEnded));
    drop((guard, permit));
    assert_eq!(ready(lock.try_lock()).unwrap_err(), not_done(NotDone::Recovering));
    loopback.recover(&client);
    let guard = ready(lock.lock()).unwrap();
    assert!(guard.valid_for() > Duration::ZERO);
    assert_eq!(ready(semaphore.available()), Ok(2));
}

#[test]
fn s14_a_waiting_request_is_repeated_once_in_the_next_session() {
    let (loopback, client, session) = client();
    let other = ready(DistributedLock::open(&loopback.session(), "/lock")).unwrap();
    let held = ready(other.lock()).unwrap();
    let lock = ready(DistributedLock::open(&session, "/lock")).unwrap();
    let mut waiting = started(lock.lock());
    loopback.expire(client.id());
    loopback.recover(&client);
    // The request of the next session can have the number of the earlier one.
    let mut cx = Context::from_waker(Waker::noop());
    assert!(waiting.as_mut().poll(&mut cx).is_pending());
    assert_eq!(ready(lock.queue_len()), Ok(1));
    drop(held);
    assert!(ready(waiting).is_ok());
}

#[test]
fn s14_a_candidate_stands_again_as_the_last() {
    let (loopback, client, session) = client();
    let election = ready(DistributedLeaderElection::open(&session, "/election")).unwrap();
    let mut elections = ready(election.on_election()).unwrap();
    let rival = ready(DistributedLeaderElection::open(&loopback.session(), "/election")).unwrap();
    let mut rivals = ready(rival.on_election()).unwrap();
    loopback.expire(client.id());
    let leadership = ready(rivals.next()).unwrap();
    let mut next = pin!(elections.next());
    let mut cx = Context::from_waker(Waker::noop());
    assert!(next.as_mut().poll(&mut cx).is_pending());
    loopback.recover(&client);
    assert!(next.as_mut().poll(&mut cx).is_pending(), "another client leads");
    drop(leadership);
    let Poll::Ready(Ok(leadership)) = next.poll(&mut cx) else { panic!("no leader") };
    assert_eq!(ready(election.is_leader(leadership.epoch())), Ok(true));
    loopback.expire(client.id());
    assert_eq!(ready(election.is_leader(leadership.epoch())), Ok(false));
}

#[test]
fn a_single_session_ends_all_that_uses_it() {
    let loopback = loopback();
    let session = loopback.session();
    let election = ready(DistributedLeaderElection::open(&session, "/election")).unwrap();
    let mut elections = ready(election.on_election()).unwrap();
    loopback.expire(session.id());
    assert_eq!(ready(elections.next()).unwrap_err(), not_done(NotDone::SessionEnded));
    assert_eq!(ready(election.on_election()).unwrap_err(), not_done(NotDone::SessionEnded));
}
