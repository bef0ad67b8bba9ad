//! Waits for a future, unless another one interrupts it.

use futures_lite::future::or;
use futures_util::FutureExt as _;

/// Returns the output of `future`, or `None` if `interruption` is ready first or at the same time.
///
/// This is no `async fn`, because that would keep room for each future twice: as an argument, and while it runs.
pub(crate) fn unless<T>(
    interruption: impl Future,
    future: impl Future<Output = T>,
) -> impl Future<Output = Option<T>> {
    or(interruption.map(|_| None), future.map(Some))
}
