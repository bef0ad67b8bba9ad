//! Waits for the first of two futures, or until a deadline.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use atomix_protocol::LocalTime;
use atomix_session::Session;

/// Output of the future that is ready first: of `one`, if both are. The other is dropped.
pub(crate) async fn first<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    let mut one = pin!(one);
    let mut other = pin!(other);
    poll_fn(|cx| match one.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(output),
        Poll::Pending => other.as_mut().poll(cx),
    })
    .await
}

/// Without a deadline, this never resolves.
pub(crate) async fn sleep_until(session: Arc<dyn Session>, deadline: Option<LocalTime>) {
    match deadline {
        Some(deadline) => session.sleep_until(deadline).await,
        None => pending().await,
    }
}

/// The output of a future, unless the other is ready before.
pub(crate) async fn before<T>(future: impl Future<Output = T>, other: impl Future<Output = ()>) -> Option<T> {
    let over = async {
        other.await;
        None
    };
    first(async { Some(future.await) }, over).await
}
