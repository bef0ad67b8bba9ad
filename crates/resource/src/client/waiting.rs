//! Helpers for waiting until a deadline, or for the first of two futures.

use std::future::pending;
use std::sync::Arc;

use atomix_protocol::LocalTime;
use atomix_session::Session;
use futures_lite::future::or;
use futures_util::FutureExt as _;

/// Sleeps until `deadline` on the session's clock, or forever if there is no deadline.
pub(crate) async fn sleep_until(session: Arc<dyn Session>, deadline: Option<LocalTime>) {
    match deadline {
        Some(deadline) => session.sleep_until(deadline).await,
        None => pending().await,
    }
}

/// Returns the output of `future`, or `None` if `other` completes first.
///
/// This isn't an `async fn`, because the resulting future would store each argument twice: once as a
/// parameter, and once while it is being polled.
pub(crate) fn before<T>(
    future: impl Future<Output = T>,
    other: impl Future<Output = ()>,
) -> impl Future<Output = Option<T>> {
    or(future.map(Some), other.map(|()| None))
}
