//! Tests that rejected calls stay out of the log, and that a client doesn't reject for too long.

use super::*;

/// Has every client send `concurrent` calls each millisecond for three seconds. Returns the number of
/// permitted calls and of log entries.
fn flood(rate: Rate, clients: usize, concurrent: usize, has_ids: bool) -> (u64, u64) {
    let loopback = Loopback::new(crate::register(Registry::new()));
    let limiters = Vec::from_iter((0..clients).map(|_| open(&loopback, rate)));
    let (before, mut permitted, mut ids) = (loopback.applied().0, 0, 0..);
    for _ in 0..3_000 {
        let mut begin = |limiter: &DistributedRateLimiter| match ids.next().filter(|_| has_ids) {
            Some(id) => limiter.with_call_id(&id.to_string()).try_acquire("a", 1),
            None => limiter.try_acquire("a", 1),
        };
        let calls = Vec::from_iter(limiters.iter().cycle().take(clients * concurrent).map(&mut begin));
        permitted += calls.into_iter().map(decided).filter(Decision::is_permitted).count() as u64;
        loopback.advance(MS);
    }
    (permitted, loopback.applied().0.0 - before.0)
}

#[test]
fn a_flood_gets_the_whole_rate_with_few_log_entries() {
    let rate = Rate::per_second(100).with_burst(10);
    for (clients, concurrent, has_ids) in [(1, 20, false), (1, 5, true), (30, 1, false)] {
        let (permitted, entries) = flood(rate, clients, concurrent, has_ids);
        println!("{clients} clients: {permitted} permits, {entries} entries");
        assert!((295..=310).contains(&permitted), "{clients} clients got {permitted} permits");
        assert!(entries < 2 * permitted, "{clients} clients wrote {entries} entries");
    }
}

#[test]
fn occasional_calls_for_an_empty_bucket_are_reads() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_hour(1));
    let permitted = || ["a", "b", "c"].map(|key| take(&limiter, key, 1).is_permitted());
    assert_eq!([permitted(), permitted()], [[true; 3], [false; 3]]);
    for _ in 0..5 {
        loopback.advance(2 * SECOND);
        let before = loopback.applied().0;
        assert_eq!(permitted(), [false; 3]);
        assert_eq!(loopback.applied().0, before.plus(1), "only the first read adds a time entry (Q5)");
    }
}

#[test]
fn a_flood_of_keys_that_the_client_has_not_seen_turns_into_reads() {
    let loopback = bulk_loopback();
    let [first, second] = [(); 2].map(|()| open(&loopback, Rate::per_hour(1)));
    let permitted =
        |limiter| (0..100).filter(|key| take(limiter, &key.to_string(), 1).is_permitted()).count();
    assert_eq!(permitted(&first), 100);
    let before = loopback.applied().0;
    assert_eq!(permitted(&second), 0);
    assert_eq!(loopback.applied().0.0 - before.0, 8);
    assert!(take(&second, "new", 1).is_permitted());
}

#[test]
fn a_rejection_does_not_affect_smaller_costs_or_outlast_a_reset() {
    let loopback = loopback();
    let [limiter, other] = [(); 2].map(|()| open(&loopback, Rate::per_hour(3)));
    assert!(take(&limiter, "a", 2).is_permitted());
    assert_eq!(take(&limiter, "a", 2).remaining(), 1);
    assert!(take(&limiter, "a", 1).is_permitted());

    ready(other.reset("a")).unwrap();
    loopback.advance(100 * MS);
    assert!(take(&limiter, "a", 3).is_permitted());

    assert!(!take(&other, "a", 1).is_permitted());
    ready(other.reset("a")).unwrap();
    assert!(take(&other, "a", 3).is_permitted());
}

#[test]
fn retry_after_is_long_enough_for_a_client_that_often_lost() {
    let loopback = loopback();
    let [loser, winner] = [(); 2].map(|()| open(&loopback, Rate::per_second(1)));
    let mut retry_after = Duration::ZERO;
    for _ in 0..6 {
        loopback.advance(1_200 * MS);
        assert!(take(&winner, "a", 1).is_permitted());
        retry_after = take(&loser, "a", 1).retry_after();
        assert!((SECOND..=1_100 * MS).contains(&retry_after), "{retry_after:?}");
    }
    loopback.advance(retry_after);
    assert!(take(&loser, "a", 1).is_permitted());
}
