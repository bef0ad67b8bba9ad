//! A workload for rate limiters, in which all clients compete for the same keys.
//!
//! The checker knows only when each permitted call started and returned, by the simulator's true time. No
//! interval may contain more permits than the limiter's documented bound, whatever happens to the leader. A
//! refund raises that bound if it may have arrived in the interval, and an overrun lowers it if it surely did.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_coordination::rate_limiter::RateLimiter;
use atomix_coordination::rate_limiter::op::{Digest, Peek};
use atomix_coordination::{DistributedRateLimiter, Rate};
use atomix_resource::{Consistency, Handle, Sharing};

use super::{Pass, User};
use crate::sim::checks::{Check, Invariant};
use crate::sim::run::settings::{DRIFT, MILLISECOND, SECOND, Time};

const LIMITER: &str = "/sim/current/rate-limiter";
/// A second limiter, for the calls that have several limits.
const TOKENS: &str = "/sim/current/token-limiter";
/// The key at [`TOKENS`] whose calls are settled afterward.
const METERED: &str = "metered";
/// A key for which all calls pass the run's rate.
const SHARED: &str = "shared";
/// A key for which some calls pass a lower limit and burst, as an application's next release might.
const MIXED: &str = "mixed";
/// Number of uses before a client opens the limiter again.
const ROUNDS: usize = 12;
/// The number of these workloads in each client, so that its calls overlap.
pub(super) const CALLERS: usize = 2;

/// The permitted calls of all clients since the last restore.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The calls of each key, ordered by their start.
    calls: BTreeMap<&'static str, Vec<Permitted>>,
    /// The settlements for [`METERED`].
    settlements: Vec<Settlement>,
    /// How often three clients together have nearly reached the bound. Until then, the check proves little.
    pub(crate) close_calls: u64,
}

#[derive(Clone, Copy)]
struct Permitted {
    start: Time,
    cost: u64,
    client: u64,
}

#[derive(Clone, Copy)]
struct Settlement {
    start: Time,
    /// `None` while the settlement may still take effect.
    end: Option<Time>,
    /// The actual cost minus the estimated one.
    difference: i64,
}

impl Settlement {
    /// Returns the least that this settlement has charged between `from` and the permit of a call that started
    /// at `last_start`.
    fn least_charge(self, from: Time, last_start: Time) -> i64 {
        let counts = if self.difference < 0 {
            self.end.is_none_or(|end| end >= from)
        } else {
            self.start > from && self.end.is_some_and(|end| end < last_start)
        };
        if counts { self.difference } else { 0 }
    }
}

/// Permits per second, and the size of a burst.
#[derive(Clone, Copy, Debug)]
struct Limit {
    per_second: u64,
    burst: u64,
}

impl Limit {
    /// Returns the most permits that an interval can contain, even if the leader's clock is fast.
    fn bound(self, interval: Time) -> f64 {
        // One microsecond allows for the rounding of simulated clocks.
        let counted = interval as f64 * (1.0 + DRIFT) + (MILLISECOND + 1) as f64;
        self.burst as f64 + self.per_second as f64 * counted / SECOND as f64
    }
}

impl Ledger {
    /// A restore brings back the permits that were used after the backup.
    pub(super) fn restored(&mut self) {
        self.calls.clear();
        // It also undoes the overruns. Refunds remain, because one that is in flight may still arrive.
        self.settlements
            .iter_mut()
            .for_each(|settlement| settlement.difference = settlement.difference.min(0));
    }

    /// Adds a call that has just returned, and checks every interval that ends now.
    fn add(&mut self, key: &'static str, call: Permitted, now: Time, limit: Limit) -> Check {
        let calls = self.calls.entry(key).or_default();
        calls.insert(calls.partition_point(|earlier| earlier.start <= call.start), call);
        let (mut permits, mut clients, mut is_close) = (0, BTreeSet::new(), false);
        for first in calls.iter().rev() {
            permits += first.cost;
            clients.insert(first.client);
            let interval = now - first.start;
            let settlements = self.settlements.iter().filter(|_| key == METERED);
            let settled: i64 = settlements.map(|it| it.least_charge(first.start, call.start)).sum();
            let bound = limit.bound(interval) - settled as f64;
            check!(
                Invariant::ResourceGuarantees,
                permits as f64 <= bound,
                "the rate limiter gave {permits} permits for `{key}` in {interval} µs, but {limit:?} allows \
                 only {bound:.2}"
            )?;
            is_close |= clients.len() >= 3 && permits as f64 + 1.0 > bound;
        }
        self.close_calls += u64::from(is_close);
        Ok(())
    }
}

impl User {
    /// Takes permits in every way. `client` tells this client's calls from those of the others.
    pub(super) async fn use_rate_limiter(&mut self, client: u64) -> Pass {
        let (per_second, burst) = self.settings.additions.rate_limit;
        let rate = Rate::per_second(per_second).with_burst(burst);
        let limiter = DistributedRateLimiter::open(&self.session, LIMITER, rate).await?;
        let tokens = DistributedRateLimiter::open(&self.session, TOKENS, rate).await?;
        for _ in 0..ROUNDS {
            match self.random.below(16) {
                0 => self.use_own_bucket(&limiter).await?,
                1 => self.read_limiter(&limiter).await?,
                2 | 3 => self.ask_limiter(&limiter, MIXED, burst, client).await?,
                4 => {
                    let stricter = Rate::per_second(per_second.div_ceil(3)).with_burst(1);
                    self.ask_limiter(&limiter.with_rate(stricter), MIXED, 1, client).await?;
                }
                5 => self.use_own_buckets(&limiter, &tokens).await?,
                6..=8 => self.make_metered_call(&limiter, &tokens, client).await?,
                _ => self.ask_limiter(&limiter, SHARED, burst, client).await?,
            }
            self.think().await?;
        }
        Ok(())
    }

    /// Sends every query, including the one that only the clients of 0.2.0 use.
    async fn read_limiter(&mut self, limiter: &DistributedRateLimiter) -> Pass {
        _ = (limiter.peek(SHARED, 1).await?, limiter.inspect().await?);
        let handle = Handle::<RateLimiter>::open(&self.session, LIMITER, &(), Sharing::Shared).await?;
        handle.query(&Peek { key: Digest::default(), id: None }, Consistency::Linearizable).await?;
        Ok(())
    }

    /// Asks for up to `most` permits, and reports them to the ledger if it gets them.
    async fn ask_limiter(
        &mut self,
        limiter: &DistributedRateLimiter,
        key: &'static str,
        most: u64,
        client: u64,
    ) -> Pass {
        let cost = if self.random.chance(0.7) { 1 } else { self.random.range(1, most) };
        let (start, restores) = {
            let results = self.results.lock();
            (results.now, results.restores)
        };
        let is_permitted = match self.random.below(4) {
            0 => self.briefly(limiter.acquire(key, cost)).await.transpose()?.is_some(),
            1 => {
                let wait = Duration::from_micros(self.random.below(self.settings.demand.wait));
                limiter.acquire_for(key, cost, wait).await?.is_permitted()
            }
            _ => limiter.try_acquire(key, cost).await?.is_permitted(),
        };
        let results = &mut *self.results.lock();
        if is_permitted && results.restores == restores {
            let (per_second, burst) = self.settings.additions.rate_limit;
            let call = Permitted { start, cost, client };
            results.permits.add(key, call, results.now, Limit { per_second, burst })?;
        }
        Ok(())
    }

    /// Takes a request and an estimate together, and then settles the estimate.
    async fn make_metered_call(
        &mut self,
        requests: &DistributedRateLimiter,
        tokens: &DistributedRateLimiter,
        client: u64,
    ) -> Pass {
        let (per_second, burst) = self.settings.additions.rate_limit;
        let (estimated, actual) = (self.random.range(1, burst), self.random.below(2 * burst));
        let (start, restores) = {
            let results = self.results.lock();
            (results.now, results.restores)
        };
        let limits = [(requests, SHARED, 1), (tokens, METERED, estimated)];
        if !DistributedRateLimiter::try_acquire_all(&limits).await?.is_permitted() {
            return Ok(());
        }
        let position = {
            let results = &mut *self.results.lock();
            let (now, ledger) = (results.now, &mut results.permits);
            for (_, key, cost) in limits.into_iter().filter(|_| results.restores == restores) {
                ledger.add(key, Permitted { start, cost, client }, now, Limit { per_second, burst })?;
            }
            let difference = actual as i64 - estimated as i64;
            ledger.settlements.push(Settlement { start: now, end: None, difference });
            ledger.settlements.len() - 1
        };
        tokens.settle(METERED, estimated, actual).await?;
        let results = &mut *self.results.lock();
        results.permits.settlements[position].end = Some(results.now);
        Ok(())
    }

    /// Like [`User::use_own_bucket`], but checks that a rejected call takes none of its limits, and that each
    /// settlement is applied exactly once.
    async fn use_own_buckets(
        &mut self,
        requests: &DistributedRateLimiter,
        tokens: &DistributedRateLimiter,
    ) -> Pass {
        let rate = Rate::new(1, Duration::from_hours(1_000)).with_burst(9);
        let (requests, tokens) = (requests.with_rate(rate), tokens.with_rate(rate));
        let key = self.random.next().to_string();
        let restores = self.results.lock().restores;
        let take = async |cost| {
            let joint =
                DistributedRateLimiter::try_acquire_all(&[(&requests, &key, 1), (&tokens, &key, cost)]);
            joint.await.map(|it| (it.is_permitted(), it.limits()[0].remaining(), it.limits()[1].remaining()))
        };
        let before = [take(8).await?, take(2).await?];
        tokens.settle(&key, 8, 5).await?;
        let refunded = take(1).await?;
        tokens.settle(&key, 1, 2).await?;
        let told = (before, refunded, take(1).await?);
        let is_right = told == ([(true, 8, 1), (false, 8, 1)], (true, 7, 3), (true, 6, 1));
        let is_restored = self.results.lock().restores != restores;
        Ok(check!(
            Invariant::ResourceGuarantees,
            is_right || is_restored,
            "two buckets of its own: {told:?}"
        )?)
    }

    /// Uses a key of its own, which doesn't refill during the run. Each call is charged exactly once, even if
    /// the client has to resend it.
    async fn use_own_bucket(&mut self, limiter: &DistributedRateLimiter) -> Pass {
        let limiter = limiter.with_rate(Rate::new(1, Duration::from_hours(1_000)).with_burst(3));
        let key = self.random.next().to_string();
        let restores = self.results.lock().restores;
        let take = async |cost| {
            let decision = limiter.try_acquire(&key, cost).await;
            decision.map(|decision| (decision.is_permitted(), decision.remaining()))
        };
        let before = [take(1).await?, take(3).await?, take(2).await?];
        limiter.reset(&key).await?;
        let told = (before, take(3).await?);
        let is_right = told == ([(true, 2), (false, 2), (true, 0)], (true, 0));
        let is_restored = self.results.lock().restores != restores;
        Ok(check!(Invariant::ResourceGuarantees, is_right || is_restored, "a bucket of its own: {told:?}")?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether calls with these starts and ends, in milliseconds, pass at ten a second and a burst of
    /// two.
    fn passes(calls: &[(Time, Time)]) -> bool {
        let mut ledger = Ledger::default();
        calls.iter().all(|(start, end)| {
            let call = Permitted { start: start * MILLISECOND, cost: 1, client: 0 };
            ledger.add(SHARED, call, end * MILLISECOND, Limit { per_second: 10, burst: 2 }).is_ok()
        })
    }

    #[test]
    fn no_interval_may_contain_more_than_the_bound() {
        assert!(passes(&[(0, 0), (0, 0), (100, 100), (200, 200)]), "the limit itself");
        assert!(!passes(&[(0, 0), (0, 0), (90, 90)]), "one call too early");
        assert!(!passes(&[(0, 0), (900, 900), (900, 900), (900, 900)]), "an idle key saves up only a burst");
        assert!(passes(&[(900, 900), (900, 900), (0, 900)]), "a slow call may have been permitted long ago");
        assert!(!passes(&[(10, 10), (20, 20), (0, 30)]), "calls can overtake each other");
    }

    #[test]
    fn settlements_move_the_bound() {
        // A call takes the first of two permits at 0 ms, and another one takes `cost` at 30 ms.
        let passes = |start, end: Option<Time>, difference, cost| {
            let settlement =
                Settlement { start: start * MILLISECOND, end: end.map(|end| end * MILLISECOND), difference };
            let mut ledger = Ledger { settlements: vec![settlement], ..Ledger::default() };
            [(0, 1), (30 * MILLISECOND, cost)].into_iter().all(|(start, cost)| {
                let limit = Limit { per_second: 10, burst: 2 };
                ledger.add(METERED, Permitted { start, cost, client: 0 }, start, limit).is_ok()
            })
        };
        assert!(passes(10, Some(20), -1, 2) && passes(10, None, -1, 2) && !passes(10, Some(20), 0, 2));
        assert!(!passes(10, Some(20), 1, 1), "an overrun must be waited out");
        assert!(passes(10, None, 1, 1), "but only once it has arrived");
    }
}
