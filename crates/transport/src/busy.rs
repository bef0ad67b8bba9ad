//! Distinguishes a busy server from an unresponsive one during a connection attempt.
//!
//! Timing out on a busy server would be counterproductive: the client would lose its position in the server's
//! queue, and its next attempt would add to the load.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

tokio::task_local! {
    /// The time when the delay that was last passed to `report_busy` ends. It is a task-local so that a
    /// transport can set it even when wrapped in other transports.
    static BUSY_UNTIL: watch::Sender<Option<Instant>>;
}

/// Reports that the server is alive but busy, and that the current connection attempt will be delayed by
/// `wait`.
///
/// Call this function from your implementation of [`Transport::connect`](crate::Transport::connect). The
/// attempt's timeout restarts after the wait. The function has an effect only if the attempt was started by
/// [`Links::dial`](crate::Links::dial).
///
/// The client doesn't try any other server while it waits. You should therefore call this function only when
/// you have fresh evidence that the server is alive, such as a response, and only a limited number of times.
///
/// ```
/// // The server asked us to retry in half a second.
/// atomix_transport::report_busy(std::time::Duration::from_millis(500));
/// ```
pub fn report_busy(wait: Duration) {
    let _ = BUSY_UNTIL.try_with(|until| until.send_replace(Instant::now().checked_add(wait)));
}

/// Runs `connect` with a timeout of `limit`, and returns `None` if it times out.
///
/// Calls to `report_busy` are published on `busy_until`, and move the deadline to `limit` after the end of
/// the reported wait.
pub(crate) async fn within<T>(
    limit: Duration,
    busy_until: watch::Sender<Option<Instant>>,
    connect: impl Future<Output = T>,
) -> Option<T> {
    let mut connect = pin!(BUSY_UNTIL.scope(busy_until.clone(), connect));
    let mut left = limit;
    loop {
        if let Ok(connected) = timeout(left, &mut connect).await {
            return Some(connected);
        }
        let end = (*busy_until.borrow())? + limit;
        left = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())?;
    }
}
