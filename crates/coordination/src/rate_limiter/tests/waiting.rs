//! Tests the calls that wait in line.

use super::*;

#[test]
fn cheap_calls_cannot_starve_an_expensive_one() {
    let loopback = loopback();
    let [big, small] = [(); 2].map(|()| open(&loopback, Rate::per_second(10)));
    assert!(take(&small, "a", 10).is_permitted());
    let mut expensive = pin!(started(big.acquire("a", 10)));
    let mut cheap = pin!(started(small.acquire("a", 1)));
    for _ in 0..10 {
        assert!(poll(expensive.as_mut()).is_pending() && !take(&small, "a", 1).is_permitted());
        loopback.advance(100 * MS);
    }
    assert_eq!(ready(expensive), Ok(()));
    assert!(poll(cheap.as_mut()).is_pending());
    loopback.advance(100 * MS);
    assert_eq!(ready(cheap), Ok(()));
}

#[test]
fn a_canceled_call_costs_nothing_and_lets_the_next_one_move_up() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_second(10));
    assert!(take(&limiter, "a", 10).is_permitted());
    let (canceled, next) = (started(limiter.acquire("a", 10)), started(limiter.acquire("a", 1)));
    loopback.advance(500 * MS);
    drop(canceled);
    loopback.advance(Duration::ZERO);
    assert_eq!(ready(next), Ok(()));
    assert_eq!(take(&limiter, "a", 1).remaining(), 3);
}

#[test]
fn each_waiting_call_adds_at_most_two_entries_to_the_log() {
    let loopback = bulk_loopback();
    let limiters = [(); 20].map(|()| open(&loopback, Rate::per_second(100).with_burst(1)));
    let before = loopback.applied().0;
    let calls = Vec::from_iter((0..100).map(|number| started(limiters[number % 20].acquire("a", 1))));
    loopback.advance(SECOND);
    let entries = loopback.applied().0.0 - before.0;
    calls.into_iter().for_each(|call| assert_eq!(ready(call), Ok(())));
    assert!(entries <= 200, "{entries}");
}

#[test]
fn a_timed_call_waits_only_if_its_turn_comes_in_time() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_second(1));
    assert!(take(&limiter, "a", 1).is_permitted());
    assert_eq!(decided(limiter.acquire_for("a", 1, 999 * MS)).retry_after(), SECOND);
    let first = started(limiter.acquire_for("a", 1, SECOND));
    assert_eq!(decided(limiter.acquire_for("a", 1, SECOND)).retry_after(), 2 * SECOND);
    let second = started(limiter.acquire_for("a", 1, Duration::MAX));
    assert_eq!(inspect(&limiter), (1, 2));
    loopback.advance(2 * SECOND);
    assert!(decided(first).is_permitted() && decided(second).is_permitted());
}

#[test]
fn a_reset_serves_more_calls_than_fit_into_one_entry_and_a_deletion_fails_the_rest() {
    let loopback = bulk_loopback();
    let session = loopback.session();
    let limiter = open(&loopback, Rate::per_hour(100));
    assert!(take(&limiter, "a", 100).is_permitted());
    let mut calls = Vec::from_iter((0..101).map(|_| started(limiter.acquire("a", 1))));
    ready(limiter.reset("a")).unwrap();
    loopback.advance(MS);
    assert_eq!(inspect(&limiter), (1, 1));
    ready(management::delete(&session, "/r", false)).unwrap();
    assert_eq!(ready(calls.pop().unwrap()), Err(atomix_resource::ResourceError::Deleted.into()));
    calls.into_iter().for_each(|call| assert_eq!(ready(call), Ok(())));
}

#[test]
fn a_flood_of_waiters_leaves_places_for_other_keys_until_the_limiter_is_full() {
    let loopback = Loopback::new(crate::register(Registry::new()));
    let (client, rate) = (Client::<RateLimiter>::open(&loopback, &()), Rate::per_hour(1));
    let places = |key: u32| {
        let call = Call { key: Digest::of(key.to_string()), rate, cost: 1, id: None };
        let verdicts = (0..9_000).map(|_| client.run(Acquire { call, wait_ms: u64::MAX }));
        verdicts.skip(1).take_while(|verdict| *verdict == Verdict::Waiting).count()
    };
    assert_eq!([places(0), places(1), (2..130).map(places).sum()], [8_000, 16, 1_984]);
    let limiter = open(&loopback, rate);
    assert_eq!(ready(limiter.acquire("new", 1)), Ok(()));
    assert_eq!(ready(limiter.acquire("new", 1)), Err(RateLimitError::QueueFull));
    loopback.close(client.session());
    loopback.settle();
    assert_eq!(inspect(&limiter), (131, 0));
}

#[test]
fn a_call_takes_nothing_until_it_is_polled_but_a_dropped_reset_is_sent() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_hour(3));
    let calls = (limiter.acquire("a", 1), limiter.try_acquire("a", 1), limiter.acquire_for("a", 1, SECOND));
    assert_eq!(inspect(&limiter), (0, 0));
    drop(calls);
    assert!(take(&limiter, "a", 3).is_permitted());
    drop(limiter.reset("a"));
    assert_eq!(inspect(&limiter), (0, 0));
}
