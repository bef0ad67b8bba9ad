//! A rate limiter, which lets all instances of a service share a limit on how often something happens.
//!
//! One limiter keeps a separate token bucket for each key, such as a user, a tenant or a partner's host. A
//! bucket starts with the [`Rate`]'s *burst* of permits, and refills at a steady pace. A call takes as many
//! permits as its *cost*, or none if it is rejected. The cluster forgets a key about a second after its
//! bucket is full again, and removes a limiter that has no keys and that no client has open.
//!
//! # Example
#![doc = example!(r#"
let logins = DistributedRateLimiter::open(&session, "/logins", Rate::per_minute(2)).await?;
assert!(logins.try_acquire("ada", 1).await?.is_permitted());
assert_eq!(logins.try_acquire("ada", 1).await?.remaining(), 0);

let third = logins.try_acquire("ada", 1).await?;
assert!(!third.is_permitted());
assert_eq!(third.retry_after(), Duration::from_secs(30));

logins.reset("ada").await?;
assert!(logins.peek("ada", 2).await?.is_permitted());
"#)]
//!
//! # The guarantee
//!
//! Take any interval of real time of length `T`, and the calls for one key and period that start and are
//! permitted within it. Their costs add up to at most `burst + limit × (T + 1 ms) / period`, unless the key
//! was reset. `T` is measured by the leaders' monotonic clocks, and the clients' clocks don't matter.
//!
//! The bound also holds across leader changes and restarts, because each permit is committed to the log
//! before the call returns. Buckets don't refill while the cluster has no leader. A cluster that was restored
//! from a backup has the buckets of that backup.
//!
//! The limiter controls when calls are permitted. If your task is delayed afterward, its request can reach
//! the other system closer to the next one.
//!
//! # Several rates
//!
//! A key has a separate bucket for each period. To enforce two limits together, such as one per second and
//! one per day, pass a handle with each rate to [`DistributedRateLimiter::try_acquire_all`]. Beyond 16
//! periods, a key's further periods share one bucket.
//!
//! # Costs that are known only afterward
//!
//! Take an estimate before the call, and [`settle`](DistributedRateLimiter::settle) it when you know the
//! actual cost. This example limits both the requests to a language model and their tokens:
#![doc = example!(r#"
let requests = DistributedRateLimiter::open(&session, "/model/requests", Rate::per_minute(60)).await?;
let tokens = DistributedRateLimiter::open(&session, "/model/tokens", Rate::per_minute(1_000)).await?;
let limits = [(&requests, "acme", 1), (&tokens, "acme", 800)];
assert!(DistributedRateLimiter::try_acquire_all(&limits).await?.is_permitted());
assert!(!DistributedRateLimiter::try_acquire_all(&limits).await?.is_permitted());
assert_eq!(requests.peek("acme", 1).await?.remaining(), 59); // the rejected call took nothing

tokens.settle("acme", 800, 150).await?;
assert_eq!(tokens.peek("acme", 1).await?.remaining(), 850);
"#)]
//!
//! The guarantee then covers the *net* charges. Take any interval that ends with a permitted call. The costs
//! permitted in it, plus the overruns and minus the refunds that were settled in it, stay within the bound.
//!
//! The limiter can't hold back a cost that it doesn't know yet, so the actual costs can exceed the bound by
//! the overruns that aren't settled yet. A refund counts when it arrives, even if its permits were taken
//! before the interval. You should therefore estimate closely, and settle promptly.
//!
//! # Changing the rate
//!
//! The servers don't store a rate, because each call carries the rate of its handle. A new limit or burst
//! therefore takes effect immediately, and the permits that a key has already used count toward it. A higher
//! one also applies to the calls that are already waiting. While two releases use different rates for one
//! bucket, the bound holds for the larger burst and the higher limit.
//!
//! A new period starts with a full bucket. To change a rate without granting a fresh burst, you must keep its
//! period.
//!
//! # Rejections are cheap
//!
//! A permitted call is a write. After a rejection, the client works out from the key's bucket which further
//! calls would be rejected too, and answers them itself for up to 100 ms. It then checks the bucket with a
//! read. A client therefore notices another client's [`reset`](DistributedRateLimiter::reset) within 100 ms.
//!
//! If other clients keep taking the permits first, a client also reads before it writes, and leaves each new
//! permit to the others for a random time of up to 100 ms. [`Decision::retry_after`] includes that time.

mod bucket;
mod error;
mod handle;
#[cfg(feature = "tower")]
mod layer;
#[doc(hidden)]
pub mod op;
mod rate;
mod rate_text;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::RateLimitError;
pub use self::handle::{Decision, DistributedRateLimiter, JointDecision, MAX_LIMITS};
#[cfg(feature = "tower")]
pub use self::layer::{OnOutage, RateLimitLayer, RateLimitService};
pub use self::op::Inspection;
pub use self::rate::Rate;
pub use self::state::RateLimiter;
