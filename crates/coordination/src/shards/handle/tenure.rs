//! A tenure: one claim of a shard, one run of its handler, and the release.

use std::any::Any;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, Location, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use atomix_resource::grant::{Denied, Hold, Requests};
use atomix_resource::{Backoff, Index, ResourceError, Sequence, is_shortage};
use tokio::sync::watch;

use super::member::HandlerResult;
use super::shard::{Shard, Signals};
use crate::shards::layout::ShardId;
use crate::shards::op::{Claim, Fail};
use crate::shards::state::{ERROR_BYTES, Shards};
use crate::waiting::unless;

/// The value of [`Signals::recalled`] that ends a tenure at any stage.
pub(super) const ALL_GRANTS: Index = Index(u64::MAX);
/// Pause before a handler starts again that has ended by itself. It doubles with each early end.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum backoff. After a handler has run for this long, the pause is the first one again.
const MAX_BACKOFF: Duration = Duration::from_secs(10);

pub(super) struct Tenure {
    pub(super) shard: ShardId,
    pub(super) requests: Arc<Requests<Shards>>,
    /// The `Join` of the process.
    pub(super) process: Sequence,
    pub(super) signals: watch::Sender<Signals>,
    /// Pause before the claim.
    pub(super) backoff: Duration,
    /// Time for a handler to return. `None` if a handler is never dropped.
    pub(super) stop_timeout: Option<Duration>,
    /// The program's line that made the member.
    pub(super) location: &'static Location<'static>,
}

/// A grant whose guards end before it is released.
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
    /// Returns the shard, with the backoff of its next tenure. Fails if no claim can succeed in this session.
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

    /// `None` if the offer is out of date. Servers then make another one if the shard returns.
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
                Err(Denied::Resource(error))
                    if self.requests.handle().wait_to_retry(&error, &mut backoff).await => {}
                Err(Denied::Resource(error)) => return Err(error),
            }
        }
    }

    /// Runs the handler, and then releases the shard. Returns the backoff of the next tenure.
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
                // Another member would find no room either.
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
        // A task that blocks its thread must not keep the member from joining in its next session.
        let mut states = session.states();
        unless(async { states.wait_for(|state| state.is_final()).await.is_ok() }, guard.runs_ended()).await;
        backoff
    }

    /// Runs the call of the handler. `None` if it was dropped, or has ended after the loss (L20).
    async fn supervise<F: Future>(&self, held: &Held<'_>, guard: &Shard, call: F) -> Option<F::Output> {
        let Some(limit) = self.stop_timeout else {
            let end_guards = async {
                held.hold.lost().await;
                held.end_guards();
                pending::<()>().await;
            };
            return unless(end_guards, call).await;
        };
        let session = held.hold.session();
        let overdue = async {
            guard.stopping().await;
            session.sleep_until(session.now() + limit).await;
        };
        let call = pin!(call);
        let result = unless(overdue, held.hold.run(call)).await.and_then(Result::ok);
        if result.is_none() {
            // The handler's destructors run next, and must find its guard ended.
            held.end_guards();
        }
        result
    }
}

/// Returns the result of a handler, or its panic as an error.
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
