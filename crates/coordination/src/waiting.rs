//! Waiting for the first of two futures, and for another attempt after an error.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use atomix_resource::{NotDone, ResourceError, Session};

/// Pause before a call is made again that has failed for a passing reason.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Returns the output of the future that is ready first: of `one`, if both are. The other is dropped.
pub(crate) async fn first<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    let mut one = pin!(one);
    let mut other = pin!(other);
    poll_fn(|cx| match one.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(output),
        Poll::Pending => other.as_mut().poll(cx),
    })
    .await
}

/// Returns the output of `future`, or `None` if `interruption` is ready first.
pub(crate) async fn unless<T>(interruption: impl Future, future: impl Future<Output = T>) -> Option<T> {
    let interrupted = async {
        interruption.await;
        None
    };
    first(interrupted, async { Some(future.await) }).await
}

/// Returns whether a later attempt may succeed, in this session or in the next one.
pub(crate) fn may_pass(error: &ResourceError) -> bool {
    match error {
        ResourceError::NotDone(NotDone::TooLarge) => false,
        ResourceError::NotDone(_) | ResourceError::Unknown(_) => !error.is_denied(),
        _ => false,
    }
}

/// Pauses before the next attempt, unless the session has ended.
pub(crate) async fn pause(session: &dyn Session) {
    if !session.state().is_final() {
        session.sleep_until(session.now() + RETRY_PAUSE).await;
    }
}
