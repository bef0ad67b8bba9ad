//! A workload for TTLs. It checks that writes keep, renew or remove a TTL as requested, and that nothing
//! expires early according to the client's own clock, allowing for drift.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use atomix_collections::DistributedMap;
use atomix_protocol::LocalTime;
use atomix_resource::Ttl;
use atomix_variables::DistributedValue;

use super::{Pass, Stop, User};
use crate::sim::checks::{Check, Invariant};
use crate::sim::run::settings::{DRIFT, MILLISECOND};

/// Number of reads during one time to live.
const READS: u64 = 4;
/// A time to live that outlasts each run.
const LONG: Duration = Duration::from_hours(1_000);

fn raise(count: Option<u64>) -> Option<u64> {
    Some(count? + 1)
}

/// Calls `write` once the update has sent its read. Within the closure, it would count as the update's
/// mistake.
async fn with_rival<F: Future>(update: F, write: impl FnOnce()) -> F::Output {
    let (mut update, mut write) = (pin!(update), Some(write));
    poll_fn(|cx| {
        let polled = update.as_mut().poll(cx);
        if let Some(write) = write.take() {
            write();
        }
        polled
    })
    .await
}

impl User {
    /// Writes an entry with a time to live, and reads it until it is gone.
    pub(super) async fn outlast_entry(&mut self) -> Pass {
        let map = DistributedMap::<u64, u64>::open(&self.session, "/sim/current/lasting-map").await?;
        let own = self.random.next();
        self.outlast(|ttl| map.put_for(&own, &1, ttl), async || map.get(&own).await).await
    }

    /// Writes a value with a time to live, and reads it until it is gone.
    pub(super) async fn outlast_value(&mut self) -> Pass {
        let path = format!("/sim/current/lasting-value/{}", self.random.next());
        let value = DistributedValue::<u64>::open(&self.session, &path).await?;
        self.outlast(|ttl| value.set_for(&1, ttl), async || value.get().await).await
    }

    /// Keeps, renews and ends the deadline of an entry. The update usually meets a conflict, and so takes a
    /// turn.
    pub(super) async fn keep_entry(&mut self) -> Pass {
        let map = DistributedMap::<u64, u64>::open(&self.session, "/sim/current/lasting-map").await?;
        let own = self.random.next();
        let keeping = map.keeping_ttl();
        map.put_for(&own, &1, LONG).await?;
        with_rival(map.update(&own, raise), || drop(keeping.put(&own, &2))).await?;
        let (first, second) = tokio::join!(map.update(&own, raise), map.update(&own, raise));
        check_raised(first?, second?)?;
        let kept = map.ttl(&own).await?;
        map.renew(&own, 2 * LONG).await?;
        let renewed = map.ttl(&own).await?;
        map.persist(&own).await?;
        check_ttls([kept, renewed, map.ttl(&own).await?])?;
        let guard = self.board.borrow().held.last().copied();
        if let Some(fenced) = guard.map(|guard| keeping.fenced(&guard)) {
            // The lock may have a later holder.
            let _ = (fenced.put(&own, &4).await, fenced.renew(&own, LONG).await);
            let _ = tokio::join!(fenced.update(&own, raise), fenced.update(&own, raise));
        }
        Ok(map.remove(&own).await.map(drop)?)
    }

    /// The same for a value.
    pub(super) async fn keep_value(&mut self) -> Pass {
        let path = format!("/sim/current/lasting-value/{}", self.random.next());
        let value = DistributedValue::<u64>::open(&self.session, &path).await?;
        let keeping = value.keeping_ttl();
        value.set_for(&1, LONG).await?;
        with_rival(value.update(raise), || drop(keeping.set(&2))).await?;
        let (first, second) = tokio::join!(value.update(raise), value.update(raise));
        check_raised(first?, second?)?;
        let kept = value.ttl().await?;
        value.renew(2 * LONG).await?;
        let renewed = value.ttl().await?;
        value.persist().await?;
        check_ttls([kept, renewed, value.ttl().await?])?;
        let guard = self.board.borrow().held.last().copied();
        if let Some(fenced) = guard.map(|guard| keeping.fenced(&guard)) {
            let _ = (fenced.set(&4).await, fenced.renew(LONG).await);
            let _ = tokio::join!(fenced.update(raise), fenced.update(raise));
        }
        value.get().await?;
        self.delete(&path).await
    }

    async fn outlast<T, E, W: Future<Output = Result<T, E>>>(
        &mut self,
        write: impl FnOnce(Duration) -> W,
        read: impl AsyncFn() -> Result<Option<u64>, E>,
    ) -> Pass
    where
        Stop: From<E>,
    {
        let micros = MILLISECOND + self.random.below(self.settings.demand.wait);
        let ttl = Duration::from_micros(micros);
        let called = self.session.now();
        write(ttl).await?;
        for _ in 0..=READS {
            if read().await?.is_none() {
                return Ok(self.check_not_early("a time to live", ttl, called)?);
            }
            self.sleep(micros / READS).await;
        }
        Ok(())
    }

    /// A deadline has fired. Its delay has passed since the call, even if the leader's clock is fast and the
    /// client's clock is slow.
    pub(super) fn check_not_early(&self, what: &str, delay: Duration, called: LocalTime) -> Check {
        let resolution = Duration::from_micros(MILLISECOND);
        let least = delay.saturating_sub(resolution).mul_f64((1.0 - DRIFT) / (1.0 + DRIFT));
        let passed = self.session.now().since(called);
        check!(Invariant::NoEarlyDeadline, passed >= least, "{what} of {delay:?} has ended after {passed:?}")
    }
}

/// Checks the time to live after a write that keeps it, after a renewal, and after its end.
fn check_ttls(ttls: [Ttl; 3]) -> Check {
    let is_right = matches!(ttls, [Ttl::Remaining(kept), Ttl::Remaining(renewed), Ttl::Unlimited] if kept <= LONG && renewed > LONG);
    check!(Invariant::ResourceGuarantees, is_right, "an entry of its own has lived for {ttls:?}")
}

/// Checks the results of two concurrent updates of an entry that nobody else writes.
fn check_raised(first: Option<u64>, second: Option<u64>) -> Check {
    let is_right = first.zip(second).is_some_and(|(first, second)| first.abs_diff(second) == 1);
    check!(Invariant::ResourceGuarantees, is_right, "two updates have returned {first:?} and {second:?}")
}
