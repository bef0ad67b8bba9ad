//! Runs a member's handlers as tokio tasks.

use std::future::pending;
use std::panic::resume_unwind;

use atomix_resource::grant::in_one_session;
use tokio::task::JoinSet;
use tracing::Instrument;

use super::member::{HandlerResult, ShardMember};
use super::shard::Shard;
use crate::shards::error::ShardsError;
use crate::shards::op::Departure;

/// # Running
impl ShardMember {
    /// Joins as a member and runs until `stop` resolves. For each shard that the member owns, this method
    /// spawns a clone of `handler`.
    ///
    /// Each handler runs as a tokio task, so a handler that is busy or blocked doesn't delay the others as
    /// long as the runtime has a free thread. To cancel a handler, the member aborts its task, and releases
    /// the shard only after the task has ended.
    ///
    /// | Situation | What happens |
    /// |---|---|
    /// | The shard has to move. | [`Shard::stopping`] resolves. The shard moves when the handler returns or the [stop timeout](ShardMember::stop_timeout) expires. |
    /// | The shard is lost. | The handler is canceled immediately. It is restarted if the member gets the shard back. |
    /// | The handler returns, fails or panics without being asked to stop. | The shard is released, and the handler is restarted after a delay that starts at 100 ms and doubles up to 10 s. Other shards aren't affected. |
    /// | The handler keeps failing. | The cluster moves the shard to a healthy member as a test. If the shard works there, it remains there for one to five minutes. Otherwise, it moves back. |
    /// | The session ends. | All of the member's shards are lost. If the client recovers, the member rejoins. |
    /// | You drop this future. | All handlers are canceled, and the shards are reserved for a [restart](Departure::Restart). |
    ///
    /// # Stopping
    /// When `stop` resolves, every handler is asked to stop, just as when its shard has to move. The
    /// [`Departure`] that `stop` returned determines whether the shards are handed off or reserved for a
    /// restart.
    ///
    /// If the cluster is unreachable, the call returns one second after the stop timeout, or earlier if the
    /// session may have expired by then. The shards then move after the session timeout plus the grace
    /// period.
    ///
    /// # Example
    ///
    #[doc = example!(r#"
use atomix_coordination::shards::Departure;

let shards = DistributedShards::<()>::open(&session, "/orders", 16).await?;
// A real service would wait for `tokio::signal::ctrl_c()` before returning the departure.
let stop = async { Departure::HandOver };
shards.member("web-1", &()).release("1.4.0").run_spawned_until(stop, async |shard| {
    shard.stopping().await;
    Ok(())
}).await?;
"#)]
    /// # Errors
    /// - [`ShardsError::Refused`] if the member exceeds a limit, for example because its name or data is too
    ///   long.
    /// - [`ShardsError::Removed`] if another client removed the member.
    /// - [`ShardsError::Resource`] if the shards were deleted, the client is missing a permission, or the
    ///   session ended and the client doesn't recover or is blocked by a lost guard.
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
                if drops_handlers { guard.run(call).await? } else { guard.owning(in_one_session(call)).await }
            })
        };
        self.run_until(stop, spawning).await
    }

    /// Joins as a member and spawns a clone of `handler` for each shard that the member owns. The call
    /// returns only if it fails.
    ///
    /// If you need to shut the member down gracefully, use [`run_spawned_until`](Self::run_spawned_until)
    /// instead.
    ///
    /// # Errors
    /// Fails for the same reasons as [`ShardMember::run_spawned_until`].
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
        // The task was canceled because the runtime is shutting down, which will drop the member too.
        Some(Err(_)) | None => pending().await,
    }
}
