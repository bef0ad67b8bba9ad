//! Waiting for the first of two futures.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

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
