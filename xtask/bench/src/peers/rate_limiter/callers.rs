//! The ways to make a call: the Rust client, the HTTP API and Redis.

use std::time::Duration;

use atomix::{Atomix, DistributedMap, DistributedRateLimiter, Rate};
use harness::task::Result;
use tokio::sync::Mutex;

use super::{Acquire, Call, LIMITER, MAP};
use crate::peers::{http, redis};

pub(super) trait Caller: Send + Sync + 'static {
    fn put(&self, key: &str) -> impl Future<Output = Result<()>> + Send;

    /// Returns whether the call was permitted.
    fn acquire(&self, key: &str, acquire: Acquire) -> impl Future<Output = Result<bool>> + Send;

    /// Makes a call, and fails if its result isn't the one that is being measured.
    fn call(&self, key: &str, call: Call) -> impl Future<Output = Result<()>> + Send {
        async move {
            let Call::Acquire(acquire) = call else { return self.put(key).await };
            let is_permitted = self.acquire(key, acquire).await?;
            ensure!(is_permitted == acquire.is_permitted, "{key} got the wrong result for {acquire:?}");
            Ok(())
        }
    }
}

pub(super) struct Native {
    map: DistributedMap<String, u64>,
    limiter: DistributedRateLimiter,
}

impl Native {
    pub(super) async fn new(atomix: &Atomix) -> Result<Self> {
        let limiter = atomix.rate_limiter(LIMITER, Rate::per_second(1)).await?;
        Ok(Native { map: atomix.map(MAP).await?, limiter })
    }
}

impl Caller for Native {
    async fn put(&self, key: &str) -> Result<()> {
        self.map.put(key, &1).await?;
        Ok(())
    }

    async fn acquire(&self, key: &str, acquire: Acquire) -> Result<bool> {
        // A rejection that the client remembers never waits, so the task could otherwise keep its thread.
        tokio::task::consume_budget().await;
        let rate = Rate::new(1, Duration::from_millis(acquire.period_ms)).with_burst(acquire.burst);
        Ok(self.limiter.with_rate(rate).try_acquire(key, acquire.cost).await?.is_permitted())
    }
}

impl Caller for Mutex<http::Connection> {
    async fn put(&self, key: &str) -> Result<()> {
        self.lock().await.call("PUT", &format!("/v1/maps/entry{MAP}?key={key}"), "1").await.map(drop)
    }

    async fn acquire(&self, key: &str, Acquire { period_ms, burst, cost, .. }: Acquire) -> Result<bool> {
        let rate = format!("limit=1&period_ms={period_ms}&burst={burst}");
        let target = format!("/v1/rate-limiters/acquire{LIMITER}?key={key}&{rate}&cost={cost}");
        Ok(self.lock().await.call("POST", &target, "").await?.contains(r#""permitted":true"#))
    }
}

pub(super) struct Lua {
    connection: Mutex<redis::Connection>,
    /// The digest by which Redis knows the script.
    script: String,
}

impl Lua {
    pub(super) async fn new(mut connection: redis::Connection) -> Result<Self> {
        let script = connection.call(&["SCRIPT", "LOAD", include_str!("gcra.lua")]).await?.collect();
        Ok(Lua { connection: Mutex::new(connection), script })
    }
}

impl Caller for Lua {
    async fn put(&self, key: &str) -> Result<()> {
        self.connection.lock().await.call(&["SET", &format!("{MAP}/{key}"), "1"]).await.map(drop)
    }

    async fn acquire(&self, key: &str, Acquire { period_ms, burst, cost, .. }: Acquire) -> Result<bool> {
        let [interval, burst, cost] = [period_ms * 1_000, burst, cost].map(|number| number.to_string());
        let command = ["EVALSHA", &self.script, "1", key, &interval, &burst, &cost];
        Ok(self.connection.lock().await.call(&command).await?.next() == Some("1"))
    }
}
