//! Workload of deadlines as a program sees them: by its own clock, none comes early.

use std::time::Duration;

use atomix_collections::DistributedMap;
use atomix_protocol::LocalTime;
use atomix_variables::DistributedValue;

use super::super::check::Check;
use super::super::settings::{DRIFT, MILLISECOND};
use super::{Pass, Stop, User};

/// Number of reads during one time to live.
const READS: u64 = 4;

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

    async fn outlast<T, E, W: Future<Output = Result<T, E>>>(
        &mut self,
        write: impl FnOnce(Duration) -> W,
        read: impl AsyncFn() -> Result<Option<u64>, E>,
    ) -> Pass
    where
        Stop: From<E>,
    {
        let micros = MILLISECOND + self.random.below(self.settings.demand.wait);
        let (ttl, called) = (Duration::from_micros(micros), self.session.now());
        write(ttl).await?;
        for _ in 0..=READS {
            if read().await?.is_none() {
                return Ok(self.check_not_early("a time to live", ttl, called)?);
            }
            self.sleep(micros / READS).await;
        }
        Ok(())
    }

    /// A deadline has fired. Its delay has passed since the call, even if the leader's clock is fast and the client's clock is slow.
    pub(super) fn check_not_early(&self, what: &str, delay: Duration, called: LocalTime) -> Check {
        let resolution = Duration::from_micros(MILLISECOND);
        let least = delay.saturating_sub(resolution).mul_f64((1.0 - DRIFT) / (1.0 + DRIFT));
        let passed = self.session.now().since(called);
        check!("T2", passed >= least, "{what} of {delay:?} has ended after {passed:?}")
    }
}
