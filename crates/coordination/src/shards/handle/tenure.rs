//! Runs a *tenure*, which is one period of owning a shard. A tenure claims the shard, runs the handler once,
//! and then releases the shard.

use std::any::Any;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, Location, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use atomix_resource::grant::{Denied, Hold, Requests, in_one_session};
use atomix_resource::{Backoff, Index, ResourceError, Sequence, is_shortage};
use tokio::sync::watch;

use super::member::HandlerResult;
use super::shard::{Shard, Signals};
use crate::shards::layout::ShardId;
use crate::shards::op::{Claim, Fail};
use crate::shards::state::{ERROR_BYTES, Shards};
use crate::waiting::unless;

/// A token that is at least as high as any real one. Storing it in [`Signals::recalled`] stops the work on a
/// shard at any stage, even before the shard is claimed.
pub(super) const ALL_GRANTS: Index = Index(u64::MAX);
/// The initial delay before restarting a handler that finished without being asked to stop. The delay doubles
/// each time the handler finishes early again.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum delay before restarting a handler. Once a handler has run for this long, the delay resets to
/// `FIRST_BACKOFF`.
const MAX_BACKOFF: Duration = Duration::from_secs(10);

pub(super) struct Tenure {
    pub(super) shard: ShardId,
    pub(super) requests: Arc<Requests<Shards>>,
    /// The sequence number of the process's `Join` command.
    pub(super) process: Sequence,
    pub(super) signals: watch::Sender<Signals>,
    /// How long to wait before claiming the shard.
    pub(super) backoff: Duration,
    /// How long the handler has to return once it is asked to stop, or `None` if it is never canceled.
    pub(super) stop_timeout: Option<Duration>,
    /// Where in the application's source code the member was created.
    pub(super) location: &'static Location<'static>,
}

/// A held shard. Dropping this value invalidates the shard's guards before the shard is released.
struct Held<'a> {
    hold: Arc<Hold>,
    signals: &'a watch::Sender<Signals>,
}

impl Held<'_> {
    fn end_guards(&self) {
        let loss = self.hold.loss();
        self.signals.send_modify(|signals| _ = signals.end.get_or_insert(loss));
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.end_guards();
    }
}

impl Tenure {
    /// Claims the shard, runs its handler and releases it. Returns the shard's ID, and how long to wait
    /// before claiming it again. The result is an error if the claim failed in a way that can't be retried in
    /// this session.
    pub(super) async fn run<H>(self, handler: H) -> (ShardId, Result<Duration, ResourceError>)
    where
        H: AsyncFnOnce(Shard) -> HandlerResult,
    {
        let mut signals = self.signals.subscribe();
        let dismissed = async { signals.wait_for(|signals| signals.recalled == ALL_GRANTS).await.is_ok() };
        let backoff = match unless(dismissed, self.claim()).await {
            Some(Ok(Some((hold, count)))) => Ok(self.work(hold, count, handler).await),
            None | Some(Ok(None)) => Ok(Duration::ZERO),
            Some(Err(error)) => Err(error),
        };
        (self.shard, backoff)
    }

    /// Waits for the backoff, and then claims the shard.
    ///
    /// Returns `None` if the offer is out of date. The servers send a new offer if this process should get
    /// the shard after all.
    async fn claim(&self) -> Result<Option<(Hold, Option<u32>)>, ResourceError> {
        let session = self.requests.handle().session();
        if !self.backoff.is_zero() {
            session.sleep_until(session.now() + self.backoff).await;
        }
        let claim = Claim { process: self.process, shard: self.shard.clone() };
        let mut backoff = Backoff::default();
        loop {
            match self.requests.request_from(self.location, &claim, None).await {
                Ok(granted) => return Ok(Some(granted)),
                Err(Denied::Refused(_)) => return Ok(None),
                Err(Denied::Resource(error)) => {
                    self.requests.handle().wait_to_retry(error, &mut backoff).await?
                }
            }
        }
    }

    /// Runs the handler and then releases the shard. Returns how long to wait before claiming the shard
    /// again.
    async fn work<H>(&self, hold: Hold, count: Option<u32>, handler: H) -> Duration
    where
        H: AsyncFnOnce(Shard) -> HandlerResult,
    {
        let held = Held { hold: Arc::new(hold), signals: &self.signals };
        let guard = Shard::new(self.shard.clone(), count, &held.hold, self.signals.clone());
        if guard.is_stopping() {
            return Duration::ZERO;
        }
        let session = held.hold.session();
        let begun = session.now();
        let own_guard = guard.clone();
        let call = unless_panic(async move { handler(own_guard).await });
        let result = self.supervise(&held, &guard, call).await;

        let path = self.requests.handle().path();
        let shard = &self.shard;
        let backoff = if guard.is_stopping() {
            Duration::ZERO
        } else if session.now().since(begun) >= MAX_BACKOFF {
            FIRST_BACKOFF
        } else {
            (self.backoff * 2).clamp(FIRST_BACKOFF, MAX_BACKOFF)
        };
        match (result, guard.loss()) {
            (_, Some(loss)) => tracing::warn!(path, %shard, %loss, "this member lost a shard"),
            (Some(Err(error)), _) => {
                tracing::warn!(path, %shard, %error, ?backoff, "a shard's handler failed");
                // Don't report the failure if it was caused by a full quota, disk or queue, because the
                // handler would fail on any other member too.
                if !is_shortage(&*error) {
                    let mut error = error.to_string();
                    error.truncate(error.floor_char_boundary(ERROR_BYTES));
                    self.requests.handle().command_detached(&Fail { claim: held.hold.request(), error });
                }
            }
            (Some(Ok(())), _) => tracing::debug!(path, %shard, ?backoff, "a shard's handler returned"),
            (None, _) => {
                tracing::info!(path, %shard, "a shard's handler did not stop in time, so it was canceled")
            }
        }
        held.end_guards();
        // Wait for any work that is still running under the guard, but only until the session ends. A task
        // that blocks its thread must not keep the member from rejoining in the next session.
        let mut states = session.states();
        unless(async { states.wait_for(|state| state.is_final()).await.is_ok() }, guard.runs_ended()).await;
        backoff
    }

    /// Drives the handler's future, `call`, and returns its output.
    ///
    /// With a stop timeout, returns `None` if the handler overruns that timeout, or if the shard is lost
    /// before the handler completes (L20). Without one, the handler always runs to completion.
    async fn supervise<F: Future>(&self, held: &Held<'_>, guard: &Shard, call: F) -> Option<F::Output> {
        let Some(limit) = self.stop_timeout else {
            let end_guards = async {
                held.hold.lost().await;
                held.end_guards();
                pending::<()>().await;
            };
            return unless(end_guards, guard.owning(in_one_session(call))).await;
        };
        let session = held.hold.session();
        let overdue = async {
            guard.stopping().await;
            session.sleep_until(session.now() + limit).await;
        };
        let call = pin!(call);
        let result = unless(overdue, held.hold.run(call)).await.and_then(Result::ok);
        if result.is_none() {
            // Invalidate the guard first, because the handler's destructors run next and may check it.
            held.hold.note_canceled();
            held.end_guards();
        }
        result
    }
}

/// Runs a handler, and converts a panic into an error.
async fn unless_panic(call: impl Future<Output = HandlerResult>) -> HandlerResult {
    let mut call = pin!(call);
    poll_fn(|cx| {
        catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(cx)))
            .unwrap_or_else(|panic| Poll::Ready(Err(format!("it panicked: {}", message_of(&*panic)).into())))
    })
    .await
}

fn message_of(panic: &(dyn Any + Send)) -> &str {
    let formatted = || panic.downcast_ref::<String>().map(String::as_str);
    panic.downcast_ref::<&str>().copied().or_else(formatted).unwrap_or("no message")
}
