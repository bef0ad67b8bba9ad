//! Tests calls with several limits, and settling a cost afterward.

use std::sync::Arc;

use atomix_resource::{ResourceError, Session};

use super::*;

/// Returns limiters for 10 requests and 100 tokens in ten seconds.
fn limiters(session: &Arc<dyn Session>) -> [DistributedRateLimiter; 2] {
    [("/requests", 10), ("/tokens", 100)].map(|(path, limit)| {
        ready(DistributedRateLimiter::open(session, path, Rate::new(limit, 10 * SECOND))).unwrap()
    })
}

fn take_all(limits: &[(&DistributedRateLimiter, &str, u64)]) -> Result<JointDecision, RateLimitError> {
    ready(DistributedRateLimiter::try_acquire_all(limits))
}

/// Returns whether each limit had enough permits, and how many it has left.
fn each(joint: &JointDecision) -> Vec<(bool, u64)> {
    joint.limits().iter().map(|limit| (limit.is_permitted(), limit.remaining())).collect()
}

fn remaining(limiter: &DistributedRateLimiter) -> u64 {
    ready(limiter.peek("a", 1)).unwrap().remaining()
}

// Rule: L34
#[test]
fn a_rejected_call_takes_nothing_and_waits_for_its_slowest_limit() {
    let loopback = loopback();
    let [requests, tokens] = limiters(&loopback.session());
    let call = |count, size| take_all(&[(&requests, "a", count), (&tokens, "a", size)]).unwrap();
    assert_eq!(each(&call(1, 80)), [(true, 9), (true, 20)]);
    let before = loopback.applied().0.0;
    for _ in 0..20 {
        let rejected = call(1, 80);
        assert_eq!((rejected.is_permitted(), each(&rejected)), (false, vec![(true, 9), (false, 20)]));
    }
    assert_eq!(loopback.applied().0.0, before + 1, "repeated rejections stay out of the log");
    assert_eq!(take(&requests, "a", 9).remaining(), 0);

    // A new client knows nothing, so its transaction stops at the first limit.
    let [requests, tokens] = limiters(&loopback.session());
    let limits = [(&requests, "a", 1), (&tokens, "a", 80)];
    let rejected = take_all(&limits).unwrap();
    assert_eq!((each(&rejected), rejected.retry_after()), (vec![(false, 0), (false, 20)], 6 * SECOND));
    loopback.advance(6 * SECOND);
    assert!(take_all(&limits).unwrap().is_permitted());
}

#[test]
fn limits_must_have_their_own_buckets_and_one_client() {
    let loopback = loopback();
    let ([requests, _], [_, theirs]) = (limiters(&loopback.session()), limiters(&loopback.session()));
    let keys = Vec::from_iter((0..=MAX_LIMITS).map(|key| key.to_string()));
    let many = Vec::from_iter(keys.iter().map(|key| (&requests, &key[..], 1)));
    let same_period = requests.with_rate(Rate::new(1_000, 10 * SECOND));
    for limits in [&[][..], &many, &[(&requests, "a", 1), (&same_period, "a", 1)]] {
        assert!(matches!(take_all(limits), Err(RateLimitError::InvalidLimits(_))));
    }
    assert!(take_all(&[(&requests, "a", 1), (&theirs, "a", 1)]).unwrap_err().is_not_done());
    let too_costly = take_all(&[(&requests, "a", 1), (&requests, "b", 11)]);
    assert_eq!(too_costly, Err(RateLimitError::InvalidCost { cost: 11, burst: 10 }));
    assert!(take_all(&many[1..]).unwrap().is_permitted());
    let daily = requests.with_rate(Rate::per_hour(3));
    assert_eq!(each(&take_all(&[(&requests, "a", 1), (&daily, "a", 1)]).unwrap()), [(true, 9), (true, 2)]);
}

#[test]
fn a_refund_ends_at_the_burst_and_an_overrun_is_waited_out() {
    let loopback = loopback();
    let [_, tokens] = limiters(&loopback.session());
    ready(tokens.settle("a", 50, 0)).unwrap();
    assert_eq!(inspect(&tokens), (0, 0));
    assert_eq!(take(&tokens, "a", 80).full_after(), 8 * SECOND);
    assert_eq!(take(&tokens, "a", 70).full_after(), 8 * SECOND);
    ready(tokens.settle("a", 80, 30)).unwrap();
    assert_eq!(take(&tokens, "a", 70).remaining(), 0, "the client forgets its rejection");
    loopback.advance(9 * SECOND);
    ready(tokens.settle("a", 70, 0)).unwrap();
    assert_eq!(remaining(&tokens), 100);

    ready(tokens.settle("a", 0, 250)).unwrap();
    loopback.snapshot_and_restore(crate::register(Registry::new()));
    let rejected = take(&tokens, "a", 10);
    assert_eq!((rejected.retry_after(), rejected.full_after()), (16 * SECOND, 25 * SECOND));
    loopback.advance(16 * SECOND);
    assert!(take(&tokens, "a", 10).is_permitted());

    for _ in 0..2 {
        ready(tokens.with_rate(Rate::per_hour(1)).settle("a", 0, u64::MAX)).unwrap();
    }
    assert!(!take(&tokens.with_rate(Rate::per_hour(1)), "a", 1).is_permitted());
}

#[test]
fn repeating_a_call_and_its_settlement_under_one_id_changes_nothing() {
    let loopback = loopback();
    for _ in 0..2 {
        let [requests, tokens] = limiters(&loopback.session()).map(|limiter| limiter.with_call_id("x"));
        assert!(take_all(&[(&requests, "a", 1), (&tokens, "a", 80)]).unwrap().is_permitted());
        ready(tokens.settle("a", 80, 50)).unwrap();
        assert_eq!([remaining(&requests), remaining(&tokens)], [9, 50]);
    }
}

#[test]
fn the_new_calls_are_not_done_until_the_upgrade_is_finished() {
    let loopback = Loopback::new(old_registry());
    let [requests, tokens] = limiters(&loopback.session());
    let joint = take_all(&[(&requests, "a", 1), (&tokens, "a", 1)]).map(drop);
    for result in [joint, ready(tokens.settle("a", 0, 1))] {
        let is_unsupported =
            matches!(result, Err(RateLimitError::Resource(ResourceError::NotUnderstood { .. })));
        assert!(is_unsupported, "{result:?}");
    }
    assert_eq!(take(&tokens, "a", 1).full_after(), 100 * MS);
}
