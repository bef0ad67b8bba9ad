//! Carries a request that is waiting, for example for a lock or a task, into the client's next session (S14).
//!
//! Repeating such a request is safe, because anything that it was granted ended with the old session.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use atomix_protocol::LocalTime;

use super::requests::{Denied, Granting, Requests};
use crate::client::handle::is_between_sessions;
use crate::client::retry::Patience;
use crate::client::waiting::{before, sleep_until};
use crate::error::ResourceError;
use crate::wire::grant::{Refusal, Wait};

thread_local! {
    /// Whether this thread is polling a future inside [`in_one_session`].
    static ENDS_WITH_SESSION: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, whose waits fail when their session ends instead of continuing in the next one.
///
/// This is for work that belongs to a guard, but isn't dropped when that guard is lost.
#[doc(hidden)]
pub async fn in_one_session<F: Future>(work: F) -> F::Output {
    /// Restores the previous setting when dropped, even after a panic.
    struct Outer(bool);

    impl Drop for Outer {
        fn drop(&mut self) {
            ENDS_WITH_SESSION.set(self.0);
        }
    }

    let mut work = pin!(work);
    poll_fn(|cx| {
        let _outer = Outer(ENDS_WITH_SESSION.replace(true));
        work.as_mut().poll(cx)
    })
    .await
}

impl<S: Granting> Requests<S> {
    /// Makes a request by calling `attempt`, and repeats it in each new session until `wait` has run out.
    ///
    /// `attempt` receives the time that is left, which the servers enforce, and the client's own deadline,
    /// which lets the call time out even if the cluster is unreachable (L4). A request that isn't supposed to
    /// wait is made only once. It has no such deadline, so the operation timeout applies instead.
    ///
    /// # Errors
    /// Returns [`Refusal::TimedOut`] if the time runs out between two sessions, and
    /// [`ResourceError::RecoveryBlocked`] if a lost guard keeps the next session from opening. Otherwise,
    /// returns the error of the last attempt.
    #[doc(hidden)]
    pub async fn keep_waiting<T, F>(
        &self,
        wait: Wait,
        mut attempt: impl FnMut(Wait, Option<LocalTime>) -> F,
    ) -> Result<T, Denied>
    where
        F: Future<Output = Result<T, Denied>>,
    {
        let now = || self.handle().session().now();
        let until = match wait {
            Wait::No | Wait::Milliseconds(0) => return attempt(wait, None).await,
            Wait::Milliseconds(milliseconds) => Some(now() + Duration::from_millis(milliseconds)),
            Wait::Forever => None,
        };
        let mut first = Some(wait);
        let left = |until: LocalTime| until.since(now()).into();
        self.keep_waiting_until(until, || {
            attempt(first.take().or_else(|| until.map(left)).unwrap_or(Wait::Forever), until)
        })
        .await
    }

    /// Calls `attempt`, and calls it again in the next session if it fails because its session ended.
    pub(super) async fn keep_waiting_until<T, F>(
        &self,
        until: Option<LocalTime>,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Denied>
    where
        F: Future<Output = Result<T, Denied>>,
    {
        loop {
            let session = self.handle().open_instance().session.clone();
            let error = match attempt().await {
                Err(Denied::Resource(error)) => error,
                decided => return decided,
            };
            let was_interrupted = is_between_sessions(&error) || matches!(error, ResourceError::Unknown(_));
            if !was_interrupted || !session.state().is_final() || ENDS_WITH_SESSION.get() {
                return Err(error.into());
            }
            // Few waits get here, so don't make every waiting future larger.
            let next = before(self.handle().next_session(Patience::Limited), sleep_until(session, until));
            match Box::pin(next).await {
                Some(Ok(())) => {}
                Some(Err(end)) if is_between_sessions(&end) && !error.is_not_done() => {
                    return Err(error.into());
                }
                Some(Err(end)) => return Err(end.into()),
                None => return Err(Denied::Refused(Refusal::TimedOut)),
            }
        }
    }
}
