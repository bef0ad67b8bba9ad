//! Members whose handlers are tasks of the runtime.

use std::future::pending;
use std::panic::resume_unwind;

use tokio::task::JoinSet;
use tracing::Instrument;

use super::member::{HandlerResult, ShardMember};
use super::shard::Shard;
use crate::shards::error::ShardsError;
use crate::shards::op::Departure;

/// # Running
impl ShardMember {
    /// As [`ShardMember::run_until`], with handlers as in [`ShardMember::run_spawned`].
    ///
    #[doc = example!(r#"
use atomix_coordination::shards::Departure;

let shards = DistributedShards::<()>::open(&session, "/orders", 16).await?;
let stop = async { Departure::HandOver }; // in a service: after `tokio::signal::ctrl_c()`
shards.member("web-1", &()).release("1.4.0").run_spawned_until(stop, async |shard| {
    shard.stopping().await;
    Ok(())
}).await?;
"#)]
    /// # Errors
    /// - [`ShardsError::Refused`] if the member exceeds a limit, for example with its name or data.
    /// - [`ShardsError::Removed`] if another client has removed the member.
    /// - [`ShardsError::Resource`] if the shards were deleted, the client lacks a right, or its session has
    ///   ended and it does not recover.
    pub async fn run_spawned_until<H, F>(
        self,
        stop: impl Future<Output = Departure>,
        handler: H,
    ) -> Result<(), ShardsError>
    where
        H: FnOnce(Shard) -> F + Clone + Send + 'static,
        F: Future<Output = HandlerResult> + Send + 'static,
    {
        let drops_handlers = self.drops_handlers();
        let spawning = move |shard: Shard| {
            spawned(async move {
                let guard = shard.clone();
                let _kept = guard.keep();
                let call = async move { handler(shard).await };
                if drops_handlers { guard.run(call).await? } else { call.await }
            })
        };
        self.run_until(stop, spawning).await
    }

    /// As [`ShardMember::run`], but each handler is a task of tokio's runtime. So handlers use all its threads,
    /// and one that computes or blocks delays no other while a thread is free.
    ///
    /// The member ends such a task where it would drop a handler. It releases the shard only after that end.
    ///
    /// # Errors
    /// The same as for [`ShardMember::run_spawned_until`].
    pub async fn run_spawned<H, F>(self, handler: H) -> Result<(), ShardsError>
    where
        H: FnOnce(Shard) -> F + Clone + Send + 'static,
        F: Future<Output = HandlerResult> + Send + 'static,
    {
        self.run_spawned_until(pending(), handler).await
    }
}

/// Runs a handler as a task, which is aborted when this future is dropped.
async fn spawned(handler: impl Future<Output = HandlerResult> + Send + 'static) -> HandlerResult {
    let mut task = JoinSet::new();
    task.spawn(handler.in_current_span());
    match task.join_next().await {
        Some(Ok(result)) => result,
        Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime shuts down, and drops the member too.
        Some(Err(_)) | None => pending().await,
    }
}
