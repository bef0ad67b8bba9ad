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
    /// Joins, and runs a clone of `handler` for each shard that this member owns, until `stop` resolves.
    ///
    /// Each handler is a tokio task, so a handler that computes or blocks delays no other handler while the
    /// runtime has a free thread. To drop a handler, the member aborts that task. It releases the shard only
    /// after the task has ended.
    ///
    /// | event | what happens |
    /// |---|---|
    /// | The shard must move. | [`Shard::stopping`] resolves. The shard moves when the handler has returned, or after the [stop timeout](ShardMember::stop_timeout). |
    /// | The shard is lost. | The handler is dropped at once. It starts again if the member gets the shard back. |
    /// | The handler returns, fails or panics. | The shard is released. The handler starts again after 100 ms, which double up to 10 s. Other shards go on. |
    /// | A handler keeps failing. | The shard gets a trial at a sound member. If it runs there, it stays for one to five minutes. Otherwise it returns. |
    /// | The session ends. | All shards are lost. If the client recovers, the member joins again. |
    /// | This future is dropped. | All handlers are dropped, and the shards wait for a [restart](Departure::Restart). |
    ///
    /// After `stop`, all handlers stop as for a move, and the member leaves in the way that `stop` has
    /// returned.
    /// If the cluster is out of reach, the call returns a second after the stop timeout, or when the session's
    /// validity ends, if that is earlier. The shards then move after the session timeout and the grace period.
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

    /// Prefer this to [`run_spawned_until`](Self::run_spawned_until) if the member needs no graceful stop.
    /// The call ends only with an error.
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
