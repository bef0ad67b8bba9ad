//! Tests the calls that are waiting when their session ends.

use std::sync::Arc;

use atomix_resource::Session;

use super::*;

/// Opens a limiter that has a permit every hour, and uses up its burst of 100.
fn exhausted(session: &Arc<dyn Session>) -> DistributedRateLimiter {
    let rate = Rate::per_hour(1).with_burst(100);
    let limiter = ready(DistributedRateLimiter::open(session, "/r", rate)).unwrap();
    assert!(take(&limiter, "a", 100).is_permitted());
    limiter
}

#[test]
fn a_wait_continues_in_the_next_session_and_is_charged_once() {
    for is_granted_unseen in [false, true] {
        let loopback = loopback();
        let client = loopback.recovering();
        let limiter = exhausted(&(client.clone() as _));
        let mut endless = pin!(started(limiter.acquire("a", 1)));
        let mut timed = pin!(started(limiter.acquire_for("a", 2, 20_000 * SECOND)));
        let other = open(&loopback, limiter.rate().unwrap());
        loopback.mute(client.id());
        if is_granted_unseen {
            ready(other.reset("a")).unwrap();
            loopback.advance(MS);
        }
        loopback.expire(client.id());
        loopback.advance(600 * SECOND);
        assert!(poll(endless.as_mut()).is_pending() && poll(timed.as_mut()).is_pending());
        loopback.recover(&client);
        let (endless, timed) = (started(endless), started(timed));
        if !is_granted_unseen {
            assert_eq!(inspect(&other), (1, 2));
            ready(other.reset("a")).unwrap();
            loopback.advance(MS);
        }
        assert!(ready(endless).is_ok() && decided(timed).is_permitted());
        assert_eq!(ready(limiter.acquire("a", 1)), Ok(()));
        assert_eq!(take(&other, "a", 1).remaining(), 95, "later calls are charged as usual");
    }
}

#[test]
fn a_wait_keeps_its_time_limit_across_sessions() {
    let loopback = loopback();
    let client = loopback.recovering();
    let limiter = exhausted(&(client.clone() as _));
    let mut call = pin!(started(limiter.acquire_for("a", 1, 3_600 * SECOND)));
    loopback.expire(client.id());
    assert!(poll(call.as_mut()).is_pending());
    loopback.advance(3_601 * SECOND);
    assert!(!decided(call).is_permitted());
}

#[test]
fn a_wait_ends_with_a_client_that_does_not_recover() {
    let loopback = loopback();
    let session = loopback.session();
    let call = started(exhausted(&session).acquire("a", 1));
    loopback.expire(session.id());
    assert!(ready(call).unwrap_err().is_unknown());
}

#[test]
fn the_ids_of_a_client_take_no_more_space_with_each_call() {
    let loopback = loopback();
    let session: Arc<dyn Session> = loopback.recovering();
    let limiter = ready(DistributedRateLimiter::open(&session, "/r", Rate::per_hour(100))).unwrap();
    let size_after = |calls| {
        (0..calls).for_each(|_| ready(limiter.acquire("a", 1)).unwrap());
        ready(management::sizes(&session, "/r")).unwrap()[0].bytes
    };
    assert_eq!(size_after(1), size_after(49));
    assert_eq!(take(&limiter, "a", 1).remaining(), 49);
}
