//! The route that takes the permits of several limits at once.

use std::future::ready;

use atomix::coordination::rate_limiter::{JointDecision, MAX_LIMITS};
use atomix::resource::{ResourceError, is_valid_path};
use atomix::{DistributedRateLimiter, Rate};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{CallId, RateDecision, call_id, checked_rate, problem_of};
use crate::callers::{Caller, Client};
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::request::NoParams;
use crate::request::idempotency::undecided;
use crate::request::json::Json;

/// The limits that one call must stay within.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RateLimits {
    /// The limits. No two of them may have the same path, key and period.
    #[schema(min_items = 1, max_items = 16)]
    limits: Vec<RateLimit>,
}

/// The permits that a call needs from one rate limiter.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RateLimit {
    /// The path of the rate limiter.
    #[schema(example = "/examples/one")]
    path: String,
    /// What is limited, such as a user or a tenant.
    key: String,
    /// How many permits refill in each period.
    #[schema(minimum = 1, maximum = 9007199254740991_u64)]
    limit: u64,
    /// The length of the period, which can be up to 366 days.
    #[schema(minimum = 1, maximum = 31622400000_u64)]
    period_ms: u64,
    /// How many permits a key can save up. The default is `limit`.
    #[schema(minimum = 1, maximum = 9007199254740991_u64)]
    burst: Option<u64>,
    /// How many permits the call needs. The default is 1, and the maximum is `burst`.
    #[schema(minimum = 1)]
    cost: Option<u64>,
}

impl RateLimit {
    fn checked(self) -> Result<Checked> {
        let path = format!("/{}", self.path.strip_prefix('/').unwrap_or(&self.path));
        if !is_valid_path(&path) {
            return Err(ResourceError::BadPath(path).into());
        }
        let cost = self.cost.unwrap_or(1);
        Ok(Checked {
            path,
            key: self.key,
            rate: checked_rate(self.limit, self.period_ms, self.burst, cost)?,
            cost,
        })
    }
}

/// A valid [`RateLimit`].
struct Checked {
    path: String,
    key: String,
    rate: Rate,
    cost: u64,
}

/// The decision on a call that has several limits.
#[derive(Serialize, ToSchema)]
struct JointRateDecision {
    /// Whether the call took the permits of all limits. If not, it took none.
    permitted: bool,
    /// How long to wait until all limits have enough permits. It is 0 if the call is permitted.
    retry_after_ms: u64,
    /// The state of each limit, in the order of the request. If the call was rejected, an item's `permitted`
    /// only says whether that limit had enough permits.
    limits: Vec<RateDecision>,
}

impl From<JointDecision> for JointRateDecision {
    fn from(decision: JointDecision) -> Self {
        JointRateDecision {
            permitted: decision.is_permitted(),
            retry_after_ms: milliseconds(decision.retry_after()),
            limits: decision.limits().iter().copied().map(RateDecision::from).collect(),
        }
    }
}

/// Takes permits from several limits if all of them have enough, and otherwise takes none.
///
/// This request never waits. It fails with `needs-upgrade` until all servers support it.
#[utoipa::path(post, path = "/v1/rate-limiters/acquire-all", tag = "rate-limiters", params(CallId),
    request_body = RateLimits, responses(
    (status = 200, description = "The call was permitted or rejected, so you must check `permitted`", body = JointRateDecision),
))]
pub(super) async fn acquire_rate_limits(
    caller: Caller,
    _: NoParams,
    parts: Parts,
    Json(RateLimits { limits }): Json<RateLimits>,
) -> Result<Response> {
    // Opening a limiter is a write, so this can't wait for the handle's own check.
    if limits.len() > MAX_LIMITS {
        return Err(Problem::malformed(format!("a call can have at most {MAX_LIMITS} limits")));
    }
    let limits = limits.into_iter().map(RateLimit::checked).collect::<Result<Vec<_>>>()?;
    let id = call_id(&caller, &parts)?;
    match decide(&caller, &limits, id.as_deref()).await {
        Ok(decision) => Ok(Json(JointRateDecision::from(decision)).into_response()),
        Err(problem) if id.is_some() => Ok(undecided(problem)),
        Err(problem) => Err(problem),
    }
}

async fn decide(caller: &Caller, limits: &[Checked], id: Option<&str>) -> Result<JointDecision> {
    let client = caller.client().await?;
    match attempt(&client, limits, id).await {
        // One of the cached handles refers to a limiter that was deleted.
        Err(problem) if problem.code == Code::Deleted => {
            limits.iter().for_each(|limit| client.forget::<DistributedRateLimiter>(&limit.path));
            attempt(&client, limits, id).await
        }
        result => result,
    }
}

async fn attempt(client: &Client, limits: &[Checked], id: Option<&str>) -> Result<JointDecision> {
    let mut limiters = Vec::new();
    for Checked { path, rate, .. } in limits {
        let limiter = client.create(path, |limiter: DistributedRateLimiter| ready(Ok(limiter))).await?;
        limiters.push(id.map(|id| limiter.with_call_id(id)).unwrap_or(limiter).with_rate(*rate));
    }
    let calls = limiters.iter().zip(limits).map(|(limiter, limit)| (limiter, &*limit.key, limit.cost));
    let decision = DistributedRateLimiter::try_acquire_all(&Vec::from_iter(calls));
    let explain = |problem, limit: &Checked| client.explain(&limit.path, problem);
    decision.await.map_err(|error| limits.iter().fold(problem_of(error), explain))
}
