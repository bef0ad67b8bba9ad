//! Contract rows for rate limiters.

use atomix::{DistributedRateLimiter, Rate};

use crate::contract::frame::{Table, TableOf, burst};

const BURST: u64 = 1 << 20;

pub(super) fn rate_limiter() -> Table {
    // One permit takes an hour to refill, so only calls change a bucket during a test.
    let rate = Rate::per_hour(1).with_burst(BURST);
    let table = TableOf::new(async move |x| x.atomix.rate_limiter(&x.path, rate).await)
        .reset(async |limiter, _| {
            limiter.reset("key").await?;
            Ok(limiter.acquire("key", 1).await?)
        })
        .contents(async |limiter, _| Ok(limiter.peek("key", 1).await?.remaining()))
        .claims(async |limiter, _| Ok(limiter.inspect().await?.waiting))
        .order(async |limiter, _| {
            burst(&**limiter, async |limiter: &DistributedRateLimiter, _| {
                Ok(BURST - limiter.try_acquire("key", 1).await?.remaining())
            })
            .await
        });
    rows!(table, |limiter, x| {
        DistributedRateLimiter {
            writes try_acquire: assert!(limiter.try_acquire("key", 1).await?.is_permitted());
            calls try_acquire: limiter.try_acquire("key", BURST).await?.remaining();
            writes acquire: limiter.acquire("key", 1).await?;
            waits acquire: { limiter.acquire("key", 1).await?; limiter.acquire("key", BURST).await? };
            writes acquire_for: assert!(limiter.acquire_for("key", 1, x.time()).await?.is_permitted());
            writes try_acquire_all: {
                let limits = [(&**limiter, "other", 1), (&**limiter, "key", 1)];
                assert!(DistributedRateLimiter::try_acquire_all(&limits).await?.is_permitted());
            };
            calls try_acquire_all: {
                let limits = [(&**limiter, "other", 1), (&**limiter, "key", BURST)];
                DistributedRateLimiter::try_acquire_all(&limits).await?.retry_after()
            };
            writes settle: limiter.settle("key", 1, 2).await?;
            calls peek: limiter.peek("key", 1).await?.remaining();
            writes reset: limiter.reset("key").await?;
            calls inspect: limiter.inspect().await?;
        }
    })
}
