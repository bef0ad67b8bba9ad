//! `atomix rate-limiter`.

use std::time::Duration;

use atomix::coordination::rate_limiter::{Decision, Inspection};
use atomix::{Atomix, DistributedRateLimiter, Rate};
use atomix_http::json::milliseconds;
use serde_json::json;

use crate::args::{LimitedCall, RateLimiter, RatedKey, ResourceQuery, StatusQuery};
use crate::client::session;
use crate::exit::{Result, ensure, failure, say};
use crate::resources::holders::announced;

/// Runs `atomix rate-limiter`.
pub(crate) async fn run(args: RateLimiter) -> Result {
    match args {
        RateLimiter::Acquire { call, wait, no_wait } => {
            let (rate, at) = (rate_of(&call.bucket, call.cost)?, &call.look.at);
            let wait = if no_wait { Duration::ZERO } else { wait.unwrap_or(Duration::MAX) };
            let acquire = async |atomix: &Atomix| {
                let limiter = atomix.rate_limiter(&at.path, rate).await?;
                let decision =
                    announced(atomix, &at.path, limiter.acquire_for(&call.bucket.key, call.cost, wait));
                report(&call, Some(decision.await?), rate)
            };
            session::with(&at.cluster, acquire).await
        }
        RateLimiter::Peek(call) => {
            let (rate, at) = (rate_of(&call.bucket, call.cost)?, &call.look.at);
            let peek = async |atomix: &Atomix| {
                let decision = match atomix.exists(&at.path).await? {
                    Some(_) => Some(
                        atomix.rate_limiter(&at.path, rate).await?.peek(&call.bucket.key, call.cost).await?,
                    ),
                    None => None,
                };
                report(&call, decision, rate)
            };
            session::with(&at.cluster, peek).await
        }
        RateLimiter::Settle { at, bucket, estimated, actual } => {
            let rate = rate_of(&bucket, 1)?;
            let settle = async |atomix: &Atomix| {
                Ok(atomix.rate_limiter(&at.path, rate).await?.settle(&bucket.key, estimated, actual).await?)
            };
            session::with(&at.cluster, settle).await
        }
        RateLimiter::Reset { at, key } => {
            let reset = async |atomix: &Atomix| {
                Ok(atomix.get::<DistributedRateLimiter>(&at.path).await?.reset(&key).await?)
            };
            session::with(&at.cluster, reset).await
        }
        RateLimiter::Status(StatusQuery { look: ResourceQuery { at, json }, long }) => {
            let found = at.status(async |limiter: DistributedRateLimiter| Ok(limiter.inspect().await?));
            let (found, named) = found.await?;
            let Inspection { keys, waiting } = found.unwrap_or_default();
            let text = format!("active keys: {keys}, waiting calls: {waiting}");
            named.print(json, long, (text, json!({ "keys": keys, "waiting": waiting })));
            Ok(())
        }
    }
}

fn rate_of(RatedKey { rate: (limit, period), burst, .. }: &RatedKey, cost: u64) -> Result<Rate> {
    let rate = Rate::new(*limit, *period).with_burst(burst.unwrap_or(*limit));
    rate.check(cost).map_err(|error| failure!(Usage, "{error}"))?;
    Ok(rate)
}

/// Prints a decision, and fails if it is a rejection. `None` stands for a limiter that doesn't exist.
fn report(call: &LimitedCall, decision: Option<Decision>, rate: Rate) -> Result {
    let (is_permitted, remaining, retry_after_ms) = decision.map_or((true, rate.burst(), 0), |decision| {
        (decision.is_permitted(), decision.remaining(), milliseconds(decision.retry_after()))
    });
    if call.look.json {
        let fields = json!({
            "permitted": is_permitted,
            "remaining": remaining,
            "retry_after_ms": retry_after_ms,
            "full_after_ms": decision.map_or(0, |decision| milliseconds(decision.full_after())),
        });
        say!("{fields}");
    } else {
        say!("{remaining}");
    }
    let path = &call.look.at.path;
    ensure(
        is_permitted,
        format!("this key has reached its rate limit at {path}: retry in {retry_after_ms}ms"),
    )
}
