//! Waits for the first of two futures, or until a deadline.

use std::future::pending;
use std::sync::Arc;

use atomix_protocol::LocalTime;
use atomix_session::Session;
use futures_lite::future::or;
use futures_util::FutureExt as _;

/// Without a deadline, this never resolves.
pub(crate) async fn sleep_until(session: Arc<dyn Session>, deadline: Option<LocalTime>) {
    match deadline {
        Some(deadline) => session.sleep_until(deadline).await,
        None => pending().await,
    }
}

/// Returns the output of `future`, or `None` if `other` is ready before it.
///
/// This is no `async fn`, because that would keep room for each future twice: as an argument, and while it runs.
pub(crate) fn before<T>(
    future: impl Future<Output = T>,
    other: impl Future<Output = ()>,
) -> impl Future<Output = Option<T>> {
    or(future.map(Some), other.map(|()| None))
}
