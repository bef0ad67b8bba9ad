//! A workload for rate limiters, in which all clients compete for the same keys.
//!
//! The checker knows only when each permitted call started and returned, by the simulator's true time. No
//! interval may contain more permits than the limiter's documented bound, whatever happens to the leader.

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
    /// How often three clients together have nearly reached the bound. Until then, the check proves little.
    pub(crate) close_calls: u64,
}

#[derive(Clone, Copy)]
struct Permitted {
    start: Time,
    cost: u64,
    client: u64,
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
            let bound = limit.bound(interval);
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
        for _ in 0..ROUNDS {
            match self.random.below(12) {
                0 => self.use_own_bucket(&limiter).await?,
                1 => self.read_limiter(&limiter).await?,
                2 | 3 => self.ask_limiter(&limiter, MIXED, burst, client).await?,
                4 => {
                    let stricter = Rate::per_second(per_second.div_ceil(3)).with_burst(1);
                    self.ask_limiter(&limiter.with_rate(stricter), MIXED, 1, client).await?;
                }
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
}
