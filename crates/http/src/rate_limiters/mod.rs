//! Routes for rate limiters.
//!
//! A limiter remembers the `Idempotency-Key` of a permitted call itself. An ordinary idempotency record would
//! put every rejection into the log, and would limit a caller to about a thousand calls per second.

mod joint;

use std::time::Duration;

use atomix::coordination::rate_limiter::Decision;
use atomix::{DistributedRateLimiter, Rate, RateLimitError};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::request::idempotency::{optional_key, undecided};
use crate::request::json::Json;
use crate::request::{At, NoParams, Params};

/// The longest wait. It is longer than for a lock, because a call that asks again loses its place in line.
const MAX_WAIT: Duration = Duration::from_secs(3_600);

pub(crate) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(acquire_rate_limit))
        .routes(routes!(joint::acquire_rate_limits))
        .routes(routes!(peek_rate_limit))
        .routes(routes!(get_rate_limiter))
}

/// Returns the routes that use ordinary idempotency records.
pub(crate) fn recorded_routes() -> Routes {
    Routes::new().routes(routes!(reset_rate_limit)).routes(routes!(settle_rate_limit))
}

/// Returns the rate that a request describes, if it can ever permit `cost`.
fn checked_rate(limit: u64, period_ms: u64, burst: Option<u64>, cost: u64) -> Result<Rate> {
    let rate = Rate::new(limit, Duration::from_millis(period_ms)).with_burst(burst.unwrap_or(limit));
    rate.check(cost).map_err(Problem::malformed)?;
    Ok(rate)
}

/// Declares a key and a rate, followed by the parameters of one route. Serde can't flatten a struct that
/// denies unknown fields.
macro_rules! rate_params {
    ($name:ident { $($extra:tt)* }) => {
        #[derive(Deserialize, IntoParams)]
        #[serde(deny_unknown_fields)]
        #[into_params(parameter_in = Query)]
        struct $name {
            /// What is limited, such as a user or a tenant. Each key has its own permits.
            key: String,
            /// How many permits refill in each period.
            #[param(minimum = 1, maximum = 9007199254740991_u64)]
            limit: u64,
            /// The length of the period, which can be up to 366 days. A key has separate permits for each
            /// period.
            #[param(minimum = 1, maximum = 31622400000_u64)]
            period_ms: u64,
            /// How many permits a key can save up. The default is `limit`.
            #[param(minimum = 1, maximum = 9007199254740991_u64)]
            burst: Option<u64>,
            $($extra)*
        }
    };
}

/// Like `rate_params`, but also declares a cost.
macro_rules! call_params {
    ($name:ident { $($extra:tt)* }) => {
        rate_params!($name {
            /// How many permits the call needs. The default is 1, and the maximum is `burst`.
            #[param(minimum = 1)]
            cost: Option<u64>,
            $($extra)*
        });

        impl $name {
            fn rate_and_cost(&self) -> Result<(Rate, u64)> {
                let cost = self.cost.unwrap_or(1);
                Ok((checked_rate(self.limit, self.period_ms, self.burst, cost)?, cost))
            }
        }
    };
}

call_params!(Peek {});
call_params!(Acquire {
    /// Waits in line if the call's turn is expected within this time, which counts as at most one hour.
    /// Otherwise, the call is rejected immediately. Closing the connection cancels the wait.
    wait_ms: Option<u64>,
});
rate_params!(Settle {
    /// How many permits the call took.
    estimated: u64,
    /// How many permits the call should have taken, which may be more than `burst`.
    actual: u64,
});

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Reset {
    /// The key whose permits to refill.
    key: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
struct CallId {
    /// A unique string, such as a UUID, that makes this call safe to retry. For 60 seconds after the call was
    /// permitted, a retry with the same key, rate and cost is permitted on any server without a second
    /// charge. A rejected call is decided again. Never forward a key that the user whom you are limiting has
    /// chosen.
    #[param(rename = "Idempotency-Key", nullable = false, pattern = "^[!-~]{1,255}$")]
    key: Option<String>,
}

/// A rate limiter's decision on a call.
#[derive(Serialize, ToSchema)]
struct RateDecision {
    /// Whether the call may go ahead.
    permitted: bool,
    /// How many permits the key has left.
    remaining: u64,
    /// How long to wait before you repeat a rejected call. It is 0 if the call is permitted.
    retry_after_ms: u64,
    /// How long the key's permits take to refill completely if no further calls arrive.
    full_after_ms: u64,
}

impl From<Decision> for RateDecision {
    fn from(decision: Decision) -> Self {
        RateDecision {
            permitted: decision.is_permitted(),
            remaining: decision.remaining(),
            retry_after_ms: milliseconds(decision.retry_after()),
            full_after_ms: milliseconds(decision.full_after()),
        }
    }
}

/// The status of a rate limiter.
#[derive(Serialize, ToSchema)]
struct RateLimiterStatus {
    /// The number of keys that have used permits recently.
    keys: u64,
    /// The number of calls that are waiting for permits.
    waiting: u64,
}

fn problem_of(error: RateLimitError) -> Problem {
    match error {
        RateLimitError::QueueFull => Problem::new(Code::Limit, error),
        RateLimitError::InvalidLimits(_) => Problem::malformed(error),
        other => other.into(),
    }
}

/// Returns the ID under which the limiters remember a request that has an idempotency key.
fn call_id(caller: &Caller, parts: &Parts) -> Result<Option<String>> {
    // A key contains no spaces, so two callers can't produce the same ID.
    Ok(optional_key(parts)?.map(|key| format!("{key} {}", caller.identity())))
}

/// Takes permits for a key, if its rate allows that.
///
/// In any interval of `T` milliseconds, a key gets at most `burst + limit * (T + 1) / period_ms` permits.
#[utoipa::path(post, path = "/v1/rate-limiters/acquire/{*path}", tag = "rate-limiters",
    params(At, Acquire, CallId), responses(
    (status = 200, description = "The call was permitted or rejected, so you must check `permitted`", body = RateDecision),
))]
async fn acquire_rate_limit(
    caller: Caller,
    At(path): At,
    Params(params): Params<Acquire>,
    parts: Parts,
) -> Result<Response> {
    let (rate, cost) = params.rate_and_cost()?;
    let wanted_wait = Duration::from_millis(params.wait_ms.unwrap_or(0)).min(MAX_WAIT);
    let wait = if caller.full_share.is_some() { Duration::ZERO } else { wanted_wait };
    let id = call_id(&caller, &parts)?;
    let acquire = |limiter: DistributedRateLimiter| {
        let limiter = id.as_ref().map(|id| limiter.with_call_id(id)).unwrap_or(limiter);
        let decision = limiter.with_rate(rate).acquire_for(&params.key, cost, wait);
        async move { decision.await.map_err(problem_of) }
    };
    let stopped = async {
        if wait.is_zero() {
            return std::future::pending().await;
        }
        let _ = caller.shared.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
        // The permits may be granted before the cancellation arrives.
        Err(Problem { code: Code::OutcomeUnknown, ..Problem::stopping() })
    };
    let result = tokio::select! {
        biased;
        result = async { caller.client().await?.create(&path, acquire).await } => result,
        result = stopped => result,
    };
    match result {
        Ok(decision) => {
            if !decision.is_permitted() && decision.retry_after() <= wanted_wait {
                caller.check_may_wait()?;
            }
            Ok(Json(RateDecision::from(decision)).into_response())
        }
        Err(problem) if id.is_some() => Ok(undecided(problem)),
        Err(problem) => Err(problem),
    }
}

/// Corrects the charge for a call, once its actual cost is known.
///
/// If the call cost less than estimated, the key gets the difference back, up to its burst. If it cost more,
/// the difference is charged even if the key has no permits, and later calls wait until it has refilled. You
/// must settle each call only once. This request fails with `needs-upgrade` until all servers support it.
#[utoipa::path(post, path = "/v1/rate-limiters/settle/{*path}", tag = "rate-limiters", params(At, Settle), responses(
    (status = 204, description = "The difference was returned or charged"),
))]
async fn settle_rate_limit(
    caller: Caller,
    At(path): At,
    Params(params): Params<Settle>,
) -> Result<StatusCode> {
    let rate = checked_rate(params.limit, params.period_ms, params.burst, 1)?;
    let settle = |limiter: DistributedRateLimiter| {
        let settled = limiter.with_rate(rate).settle(&params.key, params.estimated, params.actual);
        async move { Ok(settled.await?) }
    };
    caller.create(&path, settle).await.map(|()| StatusCode::NO_CONTENT)
}

/// Returns whether a call would be permitted, without taking any permits.
///
/// The result can miss up to one second of refill.
#[utoipa::path(get, path = "/v1/rate-limiters/peek/{*path}", tag = "rate-limiters", params(At, Peek), responses(
    (status = 200, description = "The decision that a call would get", body = RateDecision),
))]
async fn peek_rate_limit(
    caller: Caller,
    At(path): At,
    Params(params): Params<Peek>,
) -> Result<Json<RateDecision>> {
    let ((rate, cost), key) = (params.rate_and_cost()?, &params.key);
    let peek =
        |limiter: DistributedRateLimiter| async move { Ok(limiter.with_rate(rate).peek(key, cost).await?) };
    let unused =
        RateDecision { permitted: true, remaining: rate.burst(), retry_after_ms: 0, full_after_ms: 0 };
    Ok(Json(caller.find(&path, peek).await?.map_or(unused, RateDecision::from)))
}

/// Refills the permits of a key, for all periods.
///
/// Other clients and servers may keep rejecting the key for up to 100 ms.
#[utoipa::path(post, path = "/v1/rate-limiters/reset/{*path}", tag = "rate-limiters", params(At, Reset), responses(
    (status = 204, description = "The key has all its permits again"),
))]
async fn reset_rate_limit(
    caller: Caller,
    At(path): At,
    Params(Reset { key }): Params<Reset>,
) -> Result<StatusCode> {
    let key = &key;
    let reset = |limiter: DistributedRateLimiter| async move { Ok(limiter.reset(key).await?) };
    caller.find(&path, reset).await.map(|_| StatusCode::NO_CONTENT)
}

/// Returns the number of active keys and of waiting calls.
#[utoipa::path(get, path = "/v1/rate-limiters/status/{*path}", tag = "rate-limiters", params(At), responses(
    (status = 200, description = "The status, which has zeros if the limiter doesn't exist", body = RateLimiterStatus),
))]
async fn get_rate_limiter(caller: Caller, At(path): At, _: NoParams) -> Result<Json<RateLimiterStatus>> {
    let inspect = |limiter: DistributedRateLimiter| async move { Ok(limiter.inspect().await?) };
    let found = caller.find(&path, inspect).await?.unwrap_or_default();
    Ok(Json(RateLimiterStatus { keys: found.keys, waiting: found.waiting }))
}
