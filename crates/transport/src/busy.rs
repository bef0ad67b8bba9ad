//! Tells a busy server from a silent one while a connection is being opened.
//!
//! A caller that gives up on a busy server loses its place in the queue, and its next attempt adds to the load.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

tokio::task_local! {
    /// Belongs to the task, so that a report passes all transports that wrap the reporting one.
    static BUSY_UNTIL: watch::Sender<Option<Instant>>;
}

/// Reports from within [`Transport::connect`](crate::Transport::connect) that the server is alive, but that this
/// connection must `wait` for its turn. The timeout of the attempt begins again after that wait.
///
/// Call it only with fresh evidence, such as an answer of the server, and not without end: meanwhile, the
/// client tries no other server. The call has no effect unless [`Links::dial`](crate::Links::dial) connects.
///
/// ```
/// // The server has asked for a retry in half a second.
/// atomix_transport::report_busy(std::time::Duration::from_millis(500));
/// ```
pub fn report_busy(wait: Duration) {
    let _ = BUSY_UNTIL.try_with(|until| until.send_replace(Instant::now().checked_add(wait)));
}

/// Returns the result of `connect`, or `None` once it has been silent for `limit`. Its reports go to `busy_until`.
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
