//! Tests keys that are used with several rates, and the upgrade to a bucket for each period.

use atomix_testkit::loopback::check_upgrade;

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn each_period_has_its_own_bucket_and_a_reset_refills_them_all() {
    let loopback = loopback();
    let fast = open(&loopback, Rate::per_second(5));
    let daily = fast.with_rate(Rate::new(10, 24 * HOUR));
    let passed = (0..25).filter(|_| {
        loopback.advance(500 * MS);
        take(&fast, "a", 1).is_permitted() && take(&daily, "a", 1).is_permitted()
    });
    assert_eq!(passed.count(), 10);
    let mut waiting = pin!(started(daily.acquire("a", 1)));
    assert!(take(&fast, "a", 1).is_permitted(), "the daily limit's line and rejections don't apply");
    assert_eq!([&fast, &daily].map(|it| ready(it.peek("a", 1)).unwrap().remaining()), [3, 0]);
    assert!(take(&daily, "b", 10).is_permitted() && poll(waiting.as_mut()).is_pending());
    assert_eq!(inspect(&fast), (2, 1));

    ready(fast.reset("a")).unwrap();
    loopback.advance(Duration::ZERO);
    assert_eq!(ready(waiting), Ok(()));
    assert!(take(&fast, "a", 5).is_permitted() && take(&daily, "a", 9).is_permitted());
    assert!(!take(&daily, "b", 1).is_permitted(), "another key wasn't reset");
}

#[test]
fn a_new_limit_takes_effect_immediately_but_grants_no_fresh_burst() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_hour(10));
    assert!(take(&limiter, "a", 10).is_permitted() && !take(&limiter, "a", 1).is_permitted());
    assert!(!take(&open(&loopback, Rate::per_hour(9)), "a", 1).is_permitted());
    assert_eq!(take(&limiter.with_rate(Rate::per_hour(12)), "a", 1).remaining(), 1);
    let fast = limiter.with_rate(Rate::per_hour(11 * 3_600).with_burst(11));
    assert!(!take(&fast, "a", 1).is_permitted());
    loopback.advance(SECOND);
    assert!(take(&fast, "a", 11).is_permitted());
    loopback.advance(2 * SECOND);
    assert_eq!(inspect(&limiter), (0, 0));
}

#[test]
fn a_period_that_differs_in_every_call_still_meets_a_limit() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_hour(1));
    let is_permitted =
        |ms: &u32| take(&limiter.with_rate(Rate::new(1, HOUR + *ms * MS)), "a", 1).is_permitted();
    assert_eq!((0..40).filter(is_permitted).count(), 17);
}

#[test]
fn a_higher_rate_applies_to_the_waiting_calls_but_a_lower_one_does_not() {
    for raised in [Rate::per_hour(3_600_000), Rate::per_hour(1).with_burst(10)] {
        let loopback = loopback();
        let (old, new) = (open(&loopback, Rate::per_hour(1)), open(&loopback, raised));
        assert!(take(&old, "a", 1).is_permitted());
        let waiting = [(); 2].map(|()| started(old.acquire("a", 1)));
        loopback.advance(2 * SECOND);
        assert!(ready(new.peek("a", 1)).unwrap().is_permitted() && take(&new, "a", 1).is_permitted());
        assert_eq!(waiting.map(ready), [Ok(()), Ok(())]);
    }
    let loopback = loopback();
    let [old, new] = [1, 3_600].map(|limit| open(&loopback, Rate::per_hour(limit).with_burst(1)));
    assert!(take(&new, "a", 1).is_permitted());
    let (first, _second) = (started(new.acquire("a", 1)), started(old.acquire("a", 1)));
    loopback.advance(SECOND);
    assert_eq!(ready(first), Ok(()));
}

#[test]
fn one_waiting_call_does_not_keep_the_old_rate_in_force() {
    let loopback = loopback();
    let old = open(&loopback, Rate::per_hour(1));
    assert!(take(&old, "a", 1).is_permitted() && !take(&old, "a", 1).is_permitted());
    let waiting = started(old.acquire("a", 1));
    let new = old.with_rate(Rate::per_hour(60).with_burst(1));
    let is_permitted = |_| {
        loopback.advance(5 * SECOND);
        take(&new, "a", 1).is_permitted()
    };
    assert!((0..30).any(is_permitted));
    assert_eq!(ready(waiting), Ok(()));
}

#[test]
fn a_client_that_remembers_a_rejection_still_passes_its_higher_rate_on() {
    let loopback = loopback();
    let old = open(&loopback, Rate::per_hour(1));
    assert!(take(&old, "a", 1).is_permitted() && !take(&old, "a", 1).is_permitted());
    let waiting = [(); 2].map(|()| started(old.acquire("a", 1)));
    loopback.advance(5 * SECOND);
    let new = old.with_rate(Rate::per_hour(3_600).with_burst(1));
    loopback.advance(take(&new, "a", 1).retry_after());
    assert_eq!(waiting.map(ready), [Ok(()), Ok(())]);
    assert!(take(&new, "a", 1).is_permitted());
}

#[test]
fn the_upgrade_grants_no_fresh_burst_and_keeps_the_order_of_the_line() {
    let (loopback, (hourly, minutely, waiting)) =
        check_upgrade(old_registry(), crate::register(Registry::new()), |loopback| {
            let [hourly, minutely] =
                [Rate::per_hour(10), Rate::per_minute(10)].map(|rate| open(loopback, rate));
            assert!(take(&minutely, "a", 4).is_permitted() && take(&hourly, "a", 4).is_permitted());
            assert_eq!(ready(minutely.peek("a", 1)).unwrap().remaining(), 2, "the periods share a bucket");
            assert!(take(&hourly, "b", 8).is_permitted());
            let waiting = started(hourly.acquire("b", 3));
            (hourly, minutely, waiting)
        });
    for limiter in [&hourly, &minutely] {
        assert_eq!(ready(limiter.peek("a", 1)).unwrap().remaining(), 2);
        assert!(take(limiter, "a", 2).is_permitted() && !take(limiter, "a", 1).is_permitted());
    }
    assert!(!ready(hourly.peek("b", 1)).unwrap().is_permitted() && !take(&hourly, "b", 1).is_permitted());
    loopback.snapshot_and_restore(crate::register(Registry::new()));
    assert_eq!(inspect(&hourly), (2, 1));
    loopback.advance(HOUR / 10);
    assert!(ready(waiting).is_ok() && !take(&hourly, "b", 1).is_permitted());
    ready(hourly.reset("a")).unwrap();
    assert!(take(&hourly, "a", 10).is_permitted());
}
