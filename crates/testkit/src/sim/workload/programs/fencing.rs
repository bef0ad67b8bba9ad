//! A workload for fenced writes. A client acquires a lock twice, so it knows that its first token is stale
//! and must be rejected.

use atomix_collections::{DistributedMap, MapError};
use atomix_coordination::{DistributedLock, LockGuard};
use atomix_protocol::Index;
use atomix_resource::ResourceError;
use atomix_resource::fencing::{FenceRefusal, Fencing, FencingToken};
use atomix_variables::{DistributedLong, DistributedValue, ValueError};

use super::{Pass, Stop, User};
use crate::sim::checks::Invariant;

/// Probability that a pass does something. Other workloads must keep their share of the cluster.
const ACTIVE: f64 = 0.3;

/// The resources that the lock guards.
struct Guarded {
    map: DistributedMap<u64, u64>,
    value: DistributedValue<u64>,
    long: DistributedLong,
}

impl User {
    /// Writes with a token that is held, with one that was never granted, and with one that is out of date.
    pub(super) async fn fence(&mut self) -> Pass {
        if !self.random.chance(ACTIVE) {
            return Ok(());
        }
        let restores = self.results.lock().restores;
        let result = self.write_with_tokens().await;
        // A restore undoes grants.
        if self.results.lock().restores == restores { result } else { Ok(()) }
    }

    async fn write_with_tokens(&mut self) -> Pass {
        let lock = DistributedLock::open(&self.session, "/sim/current/fencing-lock").await?;
        let guarded = Guarded {
            map: DistributedMap::open(&self.session, "/sim/current/fenced-map").await?,
            value: DistributedValue::open(&self.session, "/sim/current/fenced-value").await?,
            long: DistributedLong::open(&self.session, "/sim/current/fenced-long").await?,
        };
        let guard = self.get_lock(&lock).await?;
        let token = guard.fencing_token();
        // This write shows that the servers ask locks, and that the entry behind the grant has granted
        // nothing.
        guarded.long.fenced(&token).set(0).await?;

        let forged = FencingToken { token: Index(token.token.0 + 1), ..token };
        let written = self.write_fenced(&guarded, forged).await?;
        check!(
            Invariant::ResourceGuarantees,
            written.is_err(),
            "a write passes with {forged:?}, which was never granted"
        )?;
        let written = self.write_fenced(&guarded, token).await?;
        let is_held = !guard.valid_for().is_zero();
        check!(
            Invariant::ResourceGuarantees,
            written.is_ok() || !is_held,
            "the holder of {token:?} is refused: {written:?}"
        )?;
        guard.unlock().await?;

        // The later holder writes nothing, and may have gone again.
        let later = self.get_lock(&lock).await?;
        let _kept = self.random.chance(0.5).then_some(later);
        let written = self.write_fenced(&guarded, token).await?;
        Ok(check!(
            Invariant::ResourceGuarantees,
            written.is_err(),
            "a write passes with {token:?} after a later holder"
        )?)
    }

    async fn get_lock(&mut self, lock: &DistributedLock) -> Result<LockGuard, Stop> {
        Ok(self.briefly(lock.lock()).await.ok_or(Stop::Failed)??)
    }

    /// Writes one of the resources. Returns whether the token has passed.
    async fn write_fenced(
        &mut self,
        guarded: &Guarded,
        token: FencingToken,
    ) -> Result<Result<(), FenceRefusal>, Stop> {
        match self.random.below(3) {
            0 => match guarded.map.fenced(&token).put(&0, &token.token.0).await {
                Err(MapError::Fenced(refusal)) => Ok(Err(refusal)),
                written => Ok(written.map(|_| Ok(()))?),
            },
            1 => match guarded.value.fenced(&token).set(&token.token.0).await {
                Err(ValueError::Fenced(refusal)) => Ok(Err(refusal)),
                written => Ok(written.map(Ok)?),
            },
            _ => match guarded.long.fenced(&token).set(1).await {
                Err(ResourceError::Fenced(refusal)) => Ok(Err(refusal)),
                written => Ok(written.map(Ok)?),
            },
        }
    }
}
