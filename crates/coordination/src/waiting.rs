//! A helper for waiting on a future that another future can interrupt.

use futures_lite::future::or;
use futures_util::FutureExt as _;

/// Returns the output of `future`, or `None` if `interruption` is ready first or at the same time.
///
/// This isn't an `async fn` because the resulting future would reserve space for each input twice: once as an
/// argument, and once while it is being awaited.
pub(crate) fn unless<T>(
    interruption: impl Future,
    future: impl Future<Output = T>,
) -> impl Future<Output = Option<T>> {
    or(interruption.map(|_| None), future.map(Some))
}
