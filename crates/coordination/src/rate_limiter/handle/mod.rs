//! The client-side handle to a rate limiter.

mod decision;
mod forecast;
mod joint;
mod measuring;
mod own_id;
mod sending;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Requests, Wait};
use atomix_resource::idempotency::{Keyable, KeyedRequest};
use atomix_resource::{Consistency, Handle, ResourceHandle, Session, Sharing, open};
use parking_lot::Mutex;

pub use self::decision::{Decision, JointDecision};
use self::forecast::{Forecast, peeked};
pub use self::joint::MAX_LIMITS;
use self::sending::Shared;
use super::error::RateLimitError;
use super::op::{Call, Digest, Inspect, Inspection, Reset, Ruling, Settle};
use super::rate::Rate;
use super::state::RateLimiter;

/// A handle to a rate limiter, which limits how often something happens for each key.
///
/// You get this handle from `atomix.rate_limiter(path, rate)`. See the
/// [module documentation](crate::rate_limiter) for the guarantees and an example.
///
/// The handle is cheap to clone, and all clones refer to the same limiter. You should keep it instead of
/// opening it for each call, because opening is a write.
#[derive(Clone)]
pub struct DistributedRateLimiter {
    shared: Arc<Shared>,
    rate: Option<Rate>,
    call_id: Option<Digest>,
    keyed: Option<KeyedRequest>,
}

/// # Taking permits
impl DistributedRateLimiter {
    /// Takes `cost` permits from the bucket of `key` if they are free now, and otherwise takes none.
    ///
    /// The call is also rejected while other calls are waiting for the same bucket. It starts when you first
    /// poll the future, and may still be charged if you drop the future after that.
    ///
    /// # Errors
    /// - [`RateLimitError::InvalidRate`] or [`RateLimitError::InvalidCost`] if the call can never be
    ///   permitted.
    /// - [`RateLimitError::Resource`] if the cluster can't decide, for example during an outage. Your
    ///   application must then choose whether to go ahead. If the outcome is unknown, the call may have been
    ///   charged.
    pub fn try_acquire(
        &self,
        key: &str,
        cost: u64,
    ) -> impl Future<Output = Result<Decision, RateLimitError>> + Send + use<> {
        self.acquire_for(key, cost, Duration::ZERO)
    }

    /// Waits until the bucket of `key` has `cost` permits, and takes them.
    ///
    /// The waiting calls of all clients are served in the order of their arrival, so cheap calls can't starve
    /// an expensive one. A call joins the line when you first poll the future.
    ///
    /// If the session is lost and the client recovers, the call joins the line again in the next session. It
    /// isn't charged again if its permits were granted just before the loss, unless the outage lasts so long that
    /// the limiter forgets the call, which takes at least a minute. A call that is made inside
    /// `guard.run` or a handler ends with its session instead.
    ///
    /// # Cancel safety
    /// If you drop the future, the call loses its place in line and isn't charged. Only permits that were
    /// granted before the cancellation reached the cluster remain used.
    ///
    /// # Errors
    /// Returns [`RateLimitError::QueueFull`] if too many calls are already waiting. Also fails for the same
    /// reasons as [`DistributedRateLimiter::try_acquire`].
    pub fn acquire(
        &self,
        key: &str,
        cost: u64,
    ) -> impl Future<Output = Result<(), RateLimitError>> + Send + use<> {
        let (shared, call) = (self.shared.clone(), self.call(key, cost));
        async move {
            shared.wait_in_line(call?, Wait::Forever).await.map_err(RateLimitError::of)?;
            shared.count(true);
            Ok(())
        }
    }

    /// Like [`DistributedRateLimiter::acquire`], but waits only if the call's turn is expected within
    /// `limit`. Otherwise, the call is rejected immediately.
    ///
    /// If the turn is late or the cluster is unreachable, the call is rejected one second after `limit`. The
    /// client then doesn't know the bucket, and suggests retrying after another second. With a `limit` of
    /// zero, this method is the same as [`DistributedRateLimiter::try_acquire`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedRateLimiter::acquire`].
    pub fn acquire_for(
        &self,
        key: &str,
        cost: u64,
        limit: Duration,
    ) -> impl Future<Output = Result<Decision, RateLimitError>> + Send + use<> {
        let (shared, call) = (self.shared.clone(), self.call(key, cost));
        async move { shared.decide(call?, limit).await.inspect(|it| shared.count(it.is_permitted())) }
    }

    /// Returns whether a call would be permitted now, without taking any permits.
    ///
    /// This is a linearizable read, which needs only the `read` permission. It can miss up to one second of
    /// refill.
    ///
    /// # Errors
    /// Fails if the rate or the cost is invalid.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn peek(
        &self,
        key: &str,
        cost: u64,
    ) -> impl Future<Output = Result<Decision, RateLimitError>> + Send + use<> {
        let begun = self.call(key, cost).map(|call| (call, self.shared.read(call)));
        async move {
            let (call, read) = begun?;
            let (Ruling { standing, .. }, second_read) = read.await?;
            // Servers that need a second read don't pass a rate on to the waiting calls.
            Ok(peeked(&call, &if second_read.is_none() { standing.hurried_by(call.rate) } else { standing }))
        }
    }

    /// Corrects the charge for a call that took `estimated` permits, once you know its `actual` cost.
    ///
    /// If the call cost less, the difference goes back to the bucket of `key`, up to the burst. Waiting calls
    /// get it first, and other clients may keep rejecting the key for up to 100 ms. If the call cost more, the
    /// difference is charged even if the bucket is empty, and later calls wait until it has refilled. Either
    /// number may be zero or above the burst.
    ///
    /// The limiter doesn't check that you took `estimated` permits, so you must settle each call only once,
    /// and with the rate that it used. The client's own retries are applied once. To repeat a settlement after
    /// an unknown outcome, use [`DistributedRateLimiter::with_call_id`].
    ///
    /// # Errors
    /// Fails if the rate is invalid. The cluster rejects this call until all servers support it.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn settle(
        &self,
        key: &str,
        estimated: u64,
        actual: u64,
    ) -> impl Future<Output = Result<(), RateLimitError>> + Send + use<> {
        let sent = self.call(key, 1).map(|call| {
            // The ID differs from that of the call that is being settled, even if the handle is the same.
            let amounts = [estimated, actual].map(u64::to_le_bytes);
            let id = call.id.map(|id| Digest::of([&id.0, amounts.as_flattened()].concat()));
            let (handle, now) = (self.shared.handle(), self.shared.now());
            let keyed = self.keyed.as_ref().map(|request| handle.keyed(request));
            let settle = Settle { call: Call { cost: estimated, id, ..call }, actual };
            let sent = keyed.as_ref().unwrap_or(handle).command(&settle);
            if actual < estimated {
                self.shared.forecast.lock().reset(call.key, now);
            }
            sent.reply()
        });
        async move { sent?.await }
    }

    /// Refills all buckets of `key`, for example after a successful login.
    ///
    /// Waiting calls get the new permits first. Other clients may keep rejecting the key for up to 100 ms.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn reset(&self, key: &str) -> impl Future<Output = Result<(), RateLimitError>> + Send + use<> {
        let (key, handle, now) = (Digest::of(key), self.shared.handle(), self.shared.now());
        let keyed = self.keyed.as_ref().map(|request| handle.keyed(request));
        let reset = keyed.as_ref().unwrap_or(handle).command(&Reset { key });
        self.shared.forecast.lock().reset(key, now);
        reset.reply()
    }

    /// Returns the number of active keys and of waiting calls.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, RateLimitError>> + Send + use<> {
        self.shared.handle().query(&Inspect {}, Consistency::Linearizable).reply()
    }

    #[cfg(feature = "tower")]
    pub(super) fn session(&self) -> &Arc<dyn Session> {
        self.shared.handle().session()
    }

    fn call(&self, key: &str, cost: u64) -> Result<Call, RateLimitError> {
        let rate =
            self.rate.ok_or(RateLimitError::InvalidRate("this handle has none, so call `with_rate`"))?;
        rate.check(cost)?;
        let key = Digest::of(key);
        let id = self.call_id.map(|id| {
            let numbers = [rate.limit, rate.period_ms, rate.burst, cost].map(u64::to_le_bytes);
            Digest::of([&id.0, &key.0, numbers.as_flattened()].concat())
        });
        Ok(Call { key, rate, cost, id })
    }
}

/// # Options, path and opening
impl DistributedRateLimiter {
    /// Returns a handle to the same limiter whose calls use another rate, such as the rate of a tenant's
    /// plan. Rates with different periods use [separate buckets](crate::rate_limiter#several-rates).
    #[must_use]
    pub fn with_rate(&self, rate: Rate) -> Self {
        DistributedRateLimiter { rate: Some(rate), ..self.clone() }
    }

    /// Returns a handle for one call that you may have to repeat after an unknown outcome.
    ///
    /// For 60 seconds after the call was permitted, any client's call with the same ID, key, rate and cost is
    /// permitted without a charge. The ID must therefore be unique, and must not come from the user whom you
    /// are limiting. You don't need an ID for the client's automatic retries, which are always charged once.
    ///
    /// Likewise, a [`settle`](DistributedRateLimiter::settle) with the same ID and arguments does nothing for
    /// 60 seconds. You can use one handle to take permits and to settle them.
    #[must_use]
    pub fn with_call_id(&self, id: &str) -> Self {
        DistributedRateLimiter { call_id: Some(Digest::of(id)), ..self.clone() }
    }

    /// Returns the rate of this handle's calls, or `None` if the handle came from `atomix.get`.
    #[must_use]
    pub fn rate(&self) -> Option<Rate> {
        self.rate
    }

    /// Returns the path of the rate limiter.
    #[must_use]
    pub fn path(&self) -> &str {
        self.shared.handle().path()
    }

    /// Returns a handle with the given rate to the limiter at `path`, creating the limiter if it doesn't
    /// exist.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.rate_limiter(path, rate)` instead.
    ///
    /// # Errors
    /// Returns [`RateLimitError::InvalidRate`] if the rate is invalid.
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        rate: Rate,
    ) -> impl Future<Output = Result<Self, RateLimitError>> + Send + use<> {
        let opening = rate.check(1).map(|()| open::<Self>(session, path, &(), Sharing::Shared));
        async move { Ok(opening?.await?.with_rate(rate)) }
    }
}

impl ResourceHandle for DistributedRateLimiter {
    type State = RateLimiter;

    fn from_handle(handle: Handle<RateLimiter>) -> Self {
        let forecast = Mutex::new(Forecast::new(handle.instance().0));
        let create = || {
            Arc::new(Shared { requests: Requests::new(handle.clone()), forecast, own_ids: Mutex::default() })
        };
        let shared = handle.shared(Shared::handle, create);
        DistributedRateLimiter { shared, rate: None, call_id: None, keyed: None }
    }
}

/// Only `reset` and `settle` carry the idempotency key. Calls for permits use
/// [`DistributedRateLimiter::with_call_id`].
impl Keyable for DistributedRateLimiter {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        DistributedRateLimiter { keyed: Some(request.clone()), ..self.clone() }
    }
}

impl fmt::Debug for DistributedRateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedRateLimiter")
            .field("path", &self.path())
            .field("rate", &self.rate)
            .finish_non_exhaustive()
    }
}
