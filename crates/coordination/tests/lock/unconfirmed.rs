//! Tests requests that are granted while the client can't confirm that its session is still valid.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use atomix_coordination::{DistributedLock, DistributedReadWriteLock, DistributedSemaphore, LockError};
use atomix_resource::{LocalTime, NotDone, ResourceError, Session, SessionState};
use atomix_testkit::loopback::{Loopback, ready};
use tokio::sync::watch;

use crate::support::{Disturbed, loopback, poll};

const OPERATION_TIMEOUT: Duration = Duration::from_secs(3);
const INSTANT: Duration = Duration::from_micros(1);
const TIMED_OUT: Poll<Outcome> =
    Poll::Ready(Err(LockError::Resource(ResourceError::NotDone(NotDone::TimedOut))));

/// Whether a request was granted, or the error that it failed with.
type Outcome = Result<bool, LockError>;
type Attempt = Pin<Box<dyn Future<Output = Outcome>>>;
type Call = fn(&Arc<dyn Session>) -> Attempt;

const NON_WAITING: [(&str, Call); 8] = [
    ("try_lock", |session| attempt(lock(session).try_lock())),
    ("try_lock_for", |session| attempt(lock(session).try_lock_for(Duration::ZERO))),
    ("try_read", |session| attempt(read_write_lock(session).try_read())),
    ("try_read_for", |session| attempt(read_write_lock(session).try_read_for(Duration::ZERO))),
    ("try_write", |session| attempt(read_write_lock(session).try_write())),
    ("try_write_for", |session| attempt(read_write_lock(session).try_write_for(Duration::ZERO))),
    ("try_acquire", |session| attempt(semaphore(session).try_acquire(1))),
    ("try_acquire_for", |session| attempt(semaphore(session).try_acquire_for(1, Duration::ZERO))),
];

fn attempt<G>(request: impl Future<Output = Result<Option<G>, LockError>> + 'static) -> Attempt {
    Box::pin(async { Ok(request.await?.is_some()) })
}

fn lock(session: &Arc<dyn Session>) -> DistributedLock {
    ready(DistributedLock::open(session, "/lock")).unwrap()
}

fn read_write_lock(session: &Arc<dyn Session>) -> DistributedReadWriteLock {
    ready(DistributedReadWriteLock::open(session, "/lock")).unwrap()
}

fn semaphore(session: &Arc<dyn Session>) -> DistributedSemaphore {
    ready(DistributedSemaphore::open(session, "/semaphore", 1)).unwrap()
}

/// A client whose commands succeed, but whose keep-alives aren't confirmed until the test calls `confirm`.
struct Client {
    disturbed: Arc<Disturbed>,
    session: Arc<dyn Session>,
    state: watch::Sender<SessionState>,
}

impl Client {
    fn new(loopback: &Loopback) -> Self {
        let disturbed = Disturbed::new(loopback);
        let (state, states) = watch::channel(SessionState::Suspended);
        *disturbed.states.lock().unwrap() = Some(states);
        *disturbed.valid_until.lock().unwrap() = Some(LocalTime::ZERO);
        *disturbed.operation_timeout.lock().unwrap() = Some(OPERATION_TIMEOUT);
        Client { session: disturbed.clone(), disturbed, state }
    }

    fn confirm(&self) {
        *self.disturbed.valid_until.lock().unwrap() = None;
        self.state.send_replace(SessionState::Connected);
    }
}

/// Checks that `request` is pending now, and that it is still pending just before `duration` has passed.
fn stays_pending(loopback: &Loopback, request: &mut Attempt, duration: Duration, row: &str) {
    assert_eq!(poll(request), Poll::Pending, "{row}");
    loopback.advance(duration.saturating_sub(INSTANT));
    assert_eq!(poll(request), Poll::Pending, "{row}");
}

#[test]
fn a_non_waiting_request_fails_after_the_operation_timeout_and_releases_its_grant() {
    for (row, call) in NON_WAITING {
        let loopback = loopback();
        let (client, other) = (Client::new(&loopback), loopback.session());
        let (lock, semaphore) = (lock(&other), semaphore(&other));
        let is_free =
            || ready(lock.try_lock()).unwrap().is_some() && ready(semaphore.available()).unwrap() == 1;
        let mut request = call(&client.session);
        stays_pending(&loopback, &mut request, OPERATION_TIMEOUT, row);
        assert!(!is_free(), "{row}");
        loopback.advance(INSTANT);
        assert_eq!(poll(&mut request), TIMED_OUT, "{row}");
        assert!(is_free(), "{row}");
    }
}

#[test]
fn a_non_waiting_request_succeeds_if_the_session_is_confirmed_in_time() {
    for (row, call) in NON_WAITING {
        let loopback = loopback();
        let client = Client::new(&loopback);
        let mut request = call(&client.session);
        stays_pending(&loopback, &mut request, OPERATION_TIMEOUT, row);
        client.confirm();
        assert_eq!(poll(&mut request), Poll::Ready(Ok(true)), "{row}");
    }
}

#[test]
fn the_wait_after_a_restore_does_not_count_toward_the_operation_timeout() {
    let loopback = loopback();
    let client = Client::new(&loopback);
    let settling = OPERATION_TIMEOUT * 2;
    *client.disturbed.settled_at.lock().unwrap() = client.session.now() + settling;
    let mut request = attempt(lock(&client.session).try_lock());
    stays_pending(&loopback, &mut request, settling, "before the cluster has settled");
    loopback.advance(INSTANT);
    stays_pending(&loopback, &mut request, OPERATION_TIMEOUT, "after the cluster has settled");
    loopback.advance(INSTANT);
    assert_eq!(poll(&mut request), TIMED_OUT);
}

#[test]
fn other_requests_keep_waiting_for_the_session_to_be_confirmed() {
    let rows: [(&str, Option<Duration>, Call); 3] = [
        ("no limit", Some(OPERATION_TIMEOUT), |session| {
            let request = lock(session).lock();
            attempt(async { request.await.map(Some) })
        }),
        ("a longer limit", Some(OPERATION_TIMEOUT), |session| {
            attempt(lock(session).try_lock_for(OPERATION_TIMEOUT * 20))
        }),
        ("no operation timeout", None, |session| attempt(lock(session).try_lock())),
    ];
    for (row, operation_timeout, call) in rows {
        let loopback = loopback();
        let client = Client::new(&loopback);
        *client.disturbed.operation_timeout.lock().unwrap() = operation_timeout;
        let mut request = call(&client.session);
        stays_pending(&loopback, &mut request, OPERATION_TIMEOUT * 10, row);
        client.confirm();
        assert_eq!(poll(&mut request), Poll::Ready(Ok(true)), "{row}");
    }
}

/// A paused process can outlast its session's validity, and then find a confirmation before it notices.
#[test]
fn a_request_notices_a_confirmation_that_does_not_change_the_state() {
    let loopback = loopback();
    let client = Client::new(&loopback);
    client.state.send_replace(SessionState::Connected);
    let request = lock(&client.session).lock();
    let mut request = attempt(async { request.await.map(Some) });
    stays_pending(&loopback, &mut request, Duration::from_secs(1), "before the confirmation");
    *client.disturbed.valid_until.lock().unwrap() = None;
    loopback.advance(Duration::from_secs(1));
    assert_eq!(poll(&mut request), Poll::Ready(Ok(true)));
}
