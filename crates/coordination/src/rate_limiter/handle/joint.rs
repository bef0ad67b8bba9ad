//! Takes the permits of several limits in one transaction, which the first rejection rolls back.

use atomix_resource::transaction::TransactionError;
use atomix_resource::{Operation, Resource, ResourceError, Transaction};
use futures_util::future::try_join_all;

use super::{Decision, DistributedRateLimiter, JointDecision};
use crate::rate_limiter::error::RateLimitError;
use crate::rate_limiter::op::{Acquire, Call, Ruling, Standing, Take};
use crate::rate_limiter::state::RateLimiter;

/// The maximum number of limits in one call to [`DistributedRateLimiter::try_acquire_all`].
pub const MAX_LIMITS: usize = 16;

/// One of a call's limits.
struct Limit {
    limiter: DistributedRateLimiter,
    call: Call,
}

/// # Several limits at once
impl DistributedRateLimiter {
    /// Takes permits from several limits if all of them have enough now, and otherwise takes none.
    ///
    /// Each limit consists of a handle, a key and a cost. The handles may refer to different limiters, but
    /// must belong to the same client. The call starts when you first poll the future. To be able to repeat
    /// it after an unknown outcome, give each handle a [call ID](DistributedRateLimiter::with_call_id).
    ///
    /// The call never waits, and is rejected while other calls are waiting for one of its buckets. If you
    /// repeat it after [`JointDecision::retry_after`], cheaper calls may therefore keep overtaking it.
    ///
    /// # Errors
    /// - [`RateLimitError::InvalidLimits`] unless there are 1 to 16 limits, each with a bucket of its own.
    /// - [`RateLimitError::Resource`], as *not done*, until all servers support this call. The call is a
    ///   transaction, so it also fails inside the closure of another transaction.
    /// - Also fails for the same reasons as [`DistributedRateLimiter::try_acquire`].
    pub fn try_acquire_all(
        limits: &[(&Self, &str, u64)],
    ) -> impl Future<Output = Result<JointDecision, RateLimitError>> + Send + use<> {
        let limit = |&(limiter, key, cost): &(&Self, &str, u64)| {
            limiter.call(key, cost).map(|call| Limit { limiter: limiter.clone(), call })
        };
        decide_and_count(limits.iter().map(limit).collect())
    }
}

async fn decide_and_count(
    limits: Result<Vec<Limit>, RateLimitError>,
) -> Result<JointDecision, RateLimitError> {
    let limits = limits?;
    check(&limits)?;
    let joint = JointDecision { limits: Box::pin(decide(&limits)).await? };
    for (limit, decision) in limits.iter().zip(joint.limits()) {
        // A rejection counts only at the limiters that caused it.
        if decision.is_permitted() == joint.is_permitted() {
            limit.limiter.shared.count(decision.is_permitted());
        }
    }
    Ok(joint)
}

fn check(limits: &[Limit]) -> Result<(), RateLimitError> {
    if !(1..=MAX_LIMITS).contains(&limits.len()) {
        return Err(RateLimitError::InvalidLimits("a call must have from 1 to 16 of them"));
    }
    let mut earlier = limits.iter().enumerate().map(|(position, limit)| (&limits[..position], limit));
    if earlier.any(|(earlier, limit)| earlier.iter().any(|other| other.shares_bucket_with(limit))) {
        return Err(RateLimitError::InvalidLimits(
            "two of them have the same path, key and period, and so the same bucket; give each limit its own \
             path or key",
        ));
    }
    Ok(())
}

async fn decide(limits: &[Limit]) -> Result<Vec<Decision>, ResourceError> {
    if limits.iter().any(Limit::is_doubtful) {
        let decisions = try_join_all(limits.iter().map(Limit::look)).await?;
        if !decisions.iter().all(Decision::is_permitted) {
            return Ok(decisions);
        }
    }
    let transaction = Transaction::new();
    let take = |Limit { limiter: DistributedRateLimiter { shared, .. }, call }: &Limit| {
        let scope = shared.handle().within(&transaction);
        let taken = scope.try_effect("try_acquire_all", &Take { call: *call }, |_| "too few permits".into());
        // The forecast must not count this write in advance, because another limit may undo it.
        let now = shared.now();
        (taken, shared.forecast.lock().read(call, now))
    };
    let takes = Vec::from_iter(limits.iter().map(take));
    let learn = |position: usize, ruling| {
        let (limit, ticket) = (&limits[position], takes[position].1);
        let now = limit.limiter.shared.now();
        limit.limiter.shared.forecast.lock().after_write(&limit.acquire(), ticket, ruling, now)
    };
    match transaction.commit().await {
        Ok(_) => {
            let standings = takes.iter().map(|(taken, _)| taken.get().map_err(cause)).enumerate();
            standings.map(|(at, it)| Ok(learn(at, Ruling { is_permitted: true, standing: it? }))).collect()
        }
        Err(TransactionError::Refused(part, refusal)) => {
            let standing: Standing = refusal.error().ok_or(ResourceError::Undecodable)?;
            // The transaction reports only its first rejection, but another limit may need a longer wait.
            let rejected = part.number() - 1;
            let others = limits.iter().enumerate().filter(|(position, _)| *position != rejected);
            let rejection = learn(rejected, Ruling { is_permitted: false, standing });
            let mut decisions = try_join_all(others.map(|(_, limit)| limit.look())).await?;
            decisions.insert(rejected, rejection);
            Ok(decisions)
        }
        // A cluster that lacks an operation rejects the whole transaction, without saying what it lacks.
        Err(TransactionError::Resource(ResourceError::Declined(_)))
            if limits[0].is_before_upgrade().await =>
        {
            Err(ResourceError::NotUnderstood { kind: RateLimiter::KIND, operation: Take::NUMBER })
        }
        Err(error) => Err(cause(error)),
    }
}

fn cause(error: TransactionError) -> ResourceError {
    match error {
        TransactionError::Failed(_, error) | TransactionError::Resource(error) => error,
        other => ResourceError::with_effect_of(&other),
    }
}

impl Limit {
    fn acquire(&self) -> Acquire {
        Acquire { call: self.call, wait_ms: 0 }
    }

    fn shares_bucket_with(&self, other: &Limit) -> bool {
        self.call.bucket() == other.call.bucket() && self.limiter.path() == other.limiter.path()
    }

    /// Returns whether a rejection is likely enough that the call should read before it writes.
    fn is_doubtful(&self) -> bool {
        let now = self.limiter.shared.now();
        self.limiter.shared.forecast.lock().is_doubtful(&self.call, now)
    }

    /// Reads the bucket, and returns whether this limit alone would permit the call.
    async fn look(&self) -> Result<Decision, ResourceError> {
        let shared = &self.limiter.shared;
        let now = shared.now();
        let ticket = shared.forecast.lock().read(&self.call, now);
        let ((read, later), now) = (shared.read(self.call).await?, shared.now());
        Ok(shared.forecast.lock().judge(&self.acquire(), later.unwrap_or(ticket), read, now))
    }

    /// Returns whether the cluster still behaves like 0.2.0.
    async fn is_before_upgrade(&self) -> bool {
        matches!(self.limiter.shared.read(self.call).await, Ok((_, Some(_second_read))))
    }
}
