//! Wraps a call so that a test can stop it at any of its await points.

use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use atomix::HasEffect;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::Pending;

/// Longest time that a call may take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(15);

thread_local! {
    /// Whether [`catch`] gets a panic of the running code.
    pub(super) static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// Awaits a future. Returns the message of its panic, if it panics.
pub(crate) async fn catch<T>(future: impl Future<Output = T>) -> Result<T, String> {
    let mut future = pin!(future);
    poll_fn(|context| caught(|| future.as_mut().poll(context))).await
}

fn caught<T>(poll: impl FnOnce() -> Poll<T>) -> Poll<Result<T, String>> {
    let was_caught = IS_CAUGHT.replace(true);
    let polled = catch_unwind(AssertUnwindSafe(poll));
    IS_CAUGHT.set(was_caught);
    match polled {
        Ok(polled) => polled.map(Ok),
        Err(panic) => {
            let text = panic.downcast_ref::<&str>().map(ToString::to_string);
            Poll::Ready(Err(text.or_else(|| panic.downcast_ref().cloned()).unwrap_or_default()))
        }
    }
}

/// How a call has ended.
pub(crate) enum Outcome<T = ()> {
    Succeeds(T),
    Fails(atomix::Error),
    Panics(String),
    /// The call has not ended in time.
    Waits,
}

impl<T> Outcome<T> {
    /// Returns the result of a call that must succeed.
    pub(crate) fn success(self, call: &str) -> Result<T, String> {
        match self {
            Outcome::Succeeds(result) => Ok(result),
            other => Err(format!("{call} {other}")),
        }
    }

    pub(crate) fn is_not_done(&self) -> bool {
        matches!(self, Outcome::Fails(error) if error.is_not_done())
    }
}

impl<T> fmt::Display for Outcome<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Succeeds(_) => write!(f, "succeeds"),
            Outcome::Fails(error) => write!(f, "fails as {:?}: {error}", error.effect()),
            Outcome::Panics(message) => write!(f, "panics: {message}"),
            Outcome::Waits => write!(f, "does not end"),
        }
    }
}

/// A future with a waker of its own. Dropping it cancels the call.
pub(crate) struct Call<T = ()> {
    future: Pending<T>,
    signal: Arc<Signal>,
    /// Whether the next step is a poll. Otherwise it is the wait for a wake-up.
    is_woken: bool,
    /// Time without a wake-up after which the call counts as waiting.
    patience: Duration,
}

struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl<T> Call<T> {
    pub(crate) fn new(future: Pending<T>, patience: Duration) -> Self {
        Call { future, signal: Arc::new(Signal(Notify::new())), is_woken: true, patience }
    }

    /// Takes this many steps. Polls and wake-ups alternate, so a call can also stop with a reply that it has
    /// not seen yet. Returns `None` if the call has further steps.
    pub(crate) async fn advance(&mut self, steps: usize) -> Option<Outcome<T>> {
        for _ in 0..steps {
            if self.is_woken {
                if let Some(outcome) = self.poll() {
                    return Some(outcome);
                }
            } else if timeout(self.patience, self.wake_up()).await.is_err() {
                return Some(Outcome::Waits);
            }
        }
        None
    }

    /// Takes all further steps.
    pub(crate) async fn finish(&mut self) -> Outcome<T> {
        self.finish_within(self.patience).await
    }

    pub(crate) async fn finish_within(&mut self, limit: Duration) -> Outcome<T> {
        let deadline = Instant::now() + limit;
        loop {
            if !self.is_woken && timeout_at(deadline, self.wake_up()).await.is_err() {
                return Outcome::Waits;
            }
            if let Some(outcome) = self.poll() {
                return outcome;
            }
        }
    }

    async fn wake_up(&mut self) {
        self.signal.0.notified().await;
        self.is_woken = true;
    }

    fn poll(&mut self) -> Option<Outcome<T>> {
        self.is_woken = false;
        let waker = Waker::from(self.signal.clone());
        match caught(|| self.future.as_mut().poll(&mut Context::from_waker(&waker))) {
            Poll::Ready(Ok(Ok(result))) => Some(Outcome::Succeeds(result)),
            Poll::Ready(Ok(Err(error))) => Some(Outcome::Fails(error)),
            Poll::Ready(Err(message)) => Some(Outcome::Panics(message)),
            Poll::Pending => None,
        }
    }
}
