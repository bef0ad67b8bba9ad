//! Tests the rate limiter through its handle, and pins the encoding of its operations and its state.

mod floods;
#[cfg(feature = "tower")]
mod layer;
mod metered;
mod model;
mod rates;
mod recovery;
mod waiting;

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Refusal, Verdict};
use atomix_resource::{Feature, Registry, Resource, Sequence, management};
use atomix_testkit::loopback::{Loopback, ready};
use test_histories::Client;

use super::op::*;
use super::*;
use crate::register::{bulk_loopback, loopback};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn open(loopback: &Loopback, rate: Rate) -> DistributedRateLimiter {
    ready(DistributedRateLimiter::open(&loopback.session(), "/r", rate)).unwrap()
}

/// Returns the registry of a cluster that hasn't finished its upgrade from 0.2.0.
fn old_registry() -> Registry {
    crate::register(Registry::new()).as_of(Feature::RateLimits.name(), 0).as_of(RateLimiter::KIND, 6)
}

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Polls a call once, which sends it.
fn started<F: Future>(call: F) -> impl Future<Output = F::Output> {
    let mut call = Box::pin(call);
    let first = poll(call.as_mut());
    async move { if let Poll::Ready(result) = first { result } else { call.await } }
}

/// Returns the result of a call that doesn't wait. A call that the client rejects itself yields once.
fn decided(call: impl Future<Output = Result<Decision, RateLimitError>>) -> Decision {
    let mut call = pin!(call);
    match poll(call.as_mut()) {
        Poll::Ready(result) => result.unwrap(),
        Poll::Pending => ready(call).unwrap(),
    }
}

fn take(limiter: &DistributedRateLimiter, key: &str, cost: u64) -> Decision {
    decided(limiter.try_acquire(key, cost))
}

fn inspect(limiter: &DistributedRateLimiter) -> (u64, u64) {
    let Inspection { keys, waiting } = ready(limiter.inspect()).unwrap();
    (keys, waiting)
}

#[test]
fn a_burst_is_exact_and_retry_after_is_rounded_up() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_second(3));
    assert_eq!([1, 1, 1].map(|cost| take(&limiter, "a", cost).remaining()), [2, 1, 0]);
    let rejected = take(&limiter, "a", 1);
    assert_eq!((rejected.is_permitted(), rejected.retry_after()), (false, 334 * MS));
    assert!(take(&limiter, "b", 3).is_permitted());
    loopback.advance(333 * MS);
    assert_eq!(take(&limiter, "a", 1).retry_after(), MS);
    loopback.advance(MS);
    assert!(take(&limiter, "a", 1).is_permitted());
}

#[test]
fn permits_can_be_shorter_than_a_millisecond() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_second(2_500).with_burst(10));
    assert!(take(&limiter, "a", 10).is_permitted());
    loopback.advance(2 * MS);
    assert_eq!(take(&limiter, "a", 1).remaining(), 4);
}

#[test]
fn invalid_calls_fail_and_the_largest_valid_ones_work() {
    let loopback = loopback();
    let limiter = open(&loopback, Rate::per_second(3));
    let (max, year) = ((1 << 53) - 1, 366 * 24 * 3_600 * SECOND);
    let rates =
        [(0, SECOND, 1), (max + 1, SECOND, 1), (1, Duration::ZERO, 1), (1, year + MS, 1), (1, SECOND, 0)];
    for (limit, period, burst) in rates.into_iter().chain([(1, Duration::MAX, 1), (1, SECOND, max + 1)]) {
        let rate = Rate::new(limit, period).with_burst(burst);
        let opened = ready(DistributedRateLimiter::open(&loopback.session(), "/other", rate));
        assert!(matches!(opened, Err(RateLimitError::InvalidRate(_))), "{rate:?}");
        assert_eq!(ready(limiter.with_rate(rate).acquire("a", 1)), opened.map(drop));
        let call = Call { key: Digest::default(), rate, cost: 1, id: None };
        let verdict = Client::<RateLimiter>::open(&loopback, &()).run(Acquire { call, wait_ms: 0 });
        assert_eq!(verdict, Verdict::Refused(Refusal::TooMany));
    }
    for cost in [0, 4] {
        assert_eq!(ready(limiter.acquire("a", cost)), Err(RateLimitError::InvalidCost { cost, burst: 3 }));
    }
    for (limit, period) in [(1, year), (max, year), (max, MS), (1, MS)] {
        let extreme = limiter.with_rate(Rate::new(limit, period).with_burst(max));
        assert_eq!(
            take(&extreme, "a", max).is_permitted(),
            [(1, year), (max, MS)].contains(&(limit, period))
        );
    }
}

#[test]
fn idle_keys_and_then_the_limiter_disappear_without_further_calls() {
    let loopback = bulk_loopback();
    let limiter = open(&loopback, Rate::per_second(1));
    for key in 0..600 {
        assert!(take(&limiter.with_call_id("id"), &key.to_string(), 1).is_permitted());
    }
    assert_eq!(inspect(&limiter), (600, 0));
    let before = loopback.applied().0;
    loopback.advance(2 * SECOND);
    assert_eq!(inspect(&limiter), (0, 0));
    assert!((3..10).contains(&(loopback.applied().0.0 - before.0)), "each entry removes a bounded batch");
    drop(limiter);
    let exists = || ready(management::exists(&loopback.session(), "/r")).unwrap().is_some();
    assert!(exists(), "the call IDs are still remembered");
    loopback.advance(60 * SECOND);
    assert!(!exists());
}

#[test]
fn a_call_with_an_id_is_charged_once_even_if_its_client_remembers_a_rejection() {
    let loopback = loopback();
    let [first, second] = [(); 2].map(|()| open(&loopback, Rate::per_hour(2)));
    assert_eq!(take(&first.with_call_id("x"), "a", 1).remaining(), 1);
    assert_eq!(take(&second.with_call_id("x"), "a", 1).remaining(), 1);
    assert_eq!(take(&second.with_call_id("x"), "b", 2).remaining(), 0, "another key is another call");
    assert!(take(&second, "a", 1).is_permitted() && !take(&second, "a", 1).is_permitted());
    assert!(take(&second.with_call_id("x"), "a", 1).is_permitted());
    assert!(!take(&second.with_call_id("y"), "a", 1).is_permitted());
    loopback.advance(61 * SECOND);
    assert!(!take(&second.with_call_id("x"), "a", 1).is_permitted());
}

#[test]
fn released_operations_and_states_never_change() {
    assert_eq!(RateLimiterOperations::LIST, include_str!("../operations.txt"));
    assert_eq!(RateLimiter::KIND, "std/rate-limiter");
    assert_eq!(u128::from_be_bytes(Digest::of("abc").0), 0xba78_16bf_8f01_cfea_4141_40de_5dae_2223);
    let (key, id) = (Digest([7; 16]), Some(Digest([9; 16])));
    let call = Call { key, rate: Rate::new(1, 300 * MS).with_burst(3), cost: 2, id };
    let call_bytes = [&[7; 16][..], b"\x01\xac\x02\x03\x02\x01", &[9; 16]].concat();
    let asked =
        (Acquire { call, wait_ms: 5 }, Leave { request: Sequence(6) }, Reset { key }, Peek { key, id: None });
    let expected = [&call_bytes[..], &[5, 6], &[7; 32], &[0]].concat();
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), expected);
    assert_eq!(postcard::to_allocvec(&PeekCall { call }).unwrap(), call_bytes);
    let metered = (Take { call }, Settle { call, actual: 4 });
    assert_eq!(postcard::to_allocvec(&metered).unwrap(), [&call_bytes[..], &call_bytes, &[4]].concat());
    assert_eq!(call.bucket().0[..], [&[7; 11][..], &[0, 0, 0, 1, 44]].concat());
    assert_eq!(key.start_series().0[..], [&[255; 4][..], &[7; 8], &[0; 4]].concat());

    let time = atomix_resource::ClusterTime(4);
    let standing = Standing { time, bucket: Bucket::default().charged(call.rate, 2, time), queued: 8 };
    let verdict = Verdict::Granted(Ruling { is_permitted: true, standing });
    let told = (GrantEvent::Decided { request: Sequence(6), verdict }, Inspection { keys: 1, waiting: 2 });
    let bucket = b"\x04\xd8\x04\xac\x02\xdc\x04";
    assert_eq!(postcard::to_allocvec(&told).unwrap(), [&[0, 6, 0, 1, 4][..], bucket, &[8, 1, 2]].concat());

    let accounts = [&[1][..], &[7; 16], bucket, b"\xe8\x07"].concat();
    let ids = [&[1][..], &[9; 16], b"\xc8\xdc\x03"].concat();
    let calls = [&[1][..], &[7; 16], &[20, 1, 2, 3], &call_bytes].concat();
    let lines = [&[1][..], &[7; 16], b"\x02\xb0\x02"].concat();
    let stored = [&accounts[..], &ids, &calls, &lines, b"\x01\x05\xb0\x02"].concat();
    let state = RateLimiter::restore(1, &stored.clone().into()).unwrap();
    assert_eq!(postcard::to_allocvec(&state).unwrap(), stored);
    let fields = "charged_at: {4}, used: 600, period_ms: 300".replace("{4}", &format!("{time:?}"));
    assert!(format!("{state:?}").contains(&fields), "{state:?}");
}

#[test]
fn a_snapshot_keeps_the_used_permits() {
    let loopback = loopback();
    assert!(take(&open(&loopback, Rate::per_minute(2)), "a", 2).is_permitted());
    loopback.snapshot_and_restore(crate::register(Registry::new()));
    loopback.change_leader();
    assert_eq!(take(&open(&loopback, Rate::per_minute(2)), "a", 1).retry_after(), 30 * SECOND);
}
