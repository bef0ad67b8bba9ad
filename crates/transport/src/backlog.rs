//! Measures how long incoming connections wait for a server.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    /// The backlog of the server that runs the current task. It is a task-local so that a listener can access
    /// it even when wrapped in other listeners.
    static CURRENT: AcceptBacklog;
}

/// Measures the time during which at least one incoming connection is waiting for a server.
///
/// After an election, all clients connect to the new leader at the same time, and some of them have to wait.
/// The leader postpones the expiration of their sessions, but only by as much as this backlog accounts for.
///
/// A server measures its own queues. If your [`Listener`](crate::Listener) performs expensive handshakes, it
/// must add their time to the backlog, as the TLS listener does.
///
/// ```
/// # use atomix_transport::AcceptBacklog;
/// # async fn verify_signature() {}
/// # async fn accept() {
/// // Inside your implementation of `Listener::accept`:
/// let waiting = AcceptBacklog::current().enter();
/// verify_signature().await;
/// drop(waiting);
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct AcceptBacklog(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The number of live `BacklogEntry` guards.
    entries: usize,
    /// The latest time at which a rejected client is expected to retry. That client counts as waiting until
    /// then.
    last_retry: Option<Instant>,
    /// The time up to which the current wait was already added to `waited`, or `None` if no connection is
    /// waiting.
    since: Option<Instant>,
    waited: Duration,
}

/// A guard that represents one waiting connection in an [`AcceptBacklog`]. Dropping the guard ends the wait.
#[derive(Debug)]
#[must_use = "the connection counts as waiting in the backlog only until this guard is dropped"]
pub struct BacklogEntry(AcceptBacklog);

impl AcceptBacklog {
    /// Returns the backlog of the server whose task is calling [`Listener::accept`](crate::Listener::accept).
    ///
    /// To use the backlog from another task, give that task a clone. If you call this function outside of
    /// `accept`, it returns a backlog that no server reads.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.try_with(Clone::clone).unwrap_or_default()
    }

    /// Records that a connection is waiting for this server, until the returned guard is dropped.
    ///
    /// You should not hold the guard while the server is only waiting for the other end. Otherwise, distant
    /// or unresponsive clients would make the server look overloaded.
    pub fn enter(&self) -> BacklogEntry {
        self.begin_wait().entries += 1;
        BacklogEntry(self.clone())
    }

    /// Records that a connection was rejected because the server had no capacity for it, and that the other
    /// end will retry after `pause`.
    pub fn refuse(&self, pause: Duration) {
        let mut state = self.begin_wait();
        state.last_retry = state.last_retry.max(Instant::now().checked_add(pause));
    }

    /// Returns how long connections have been waiting since the previous call, and resets the measurement.
    #[doc(hidden)]
    #[must_use]
    pub fn take(&self) -> Duration {
        mem::take(&mut self.updated().waited)
    }

    /// Makes this the [current](Self::current) backlog of `task`.
    pub(crate) fn scope<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), task)
    }

    fn begin_wait(&self) -> MutexGuard<'_, State> {
        let mut state = self.updated();
        state.since.get_or_insert_with(Instant::now);
        state
    }

    /// Locks the state and adds the waiting time so far to `waited`. Doesn't read the clock if no connection
    /// is waiting.
    fn updated(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(since) = state.since {
            let now = Instant::now();
            let end = if state.entries > 0 { now } else { state.last_retry.unwrap_or(since).min(now) };
            state.waited += end.saturating_duration_since(since);
            state.since = (end == now).then_some(now);
        }
        state
    }
}

impl Drop for BacklogEntry {
    fn drop(&mut self) {
        self.0.updated().entries -= 1;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::{LinkEvent, LinkLimits, Links, MemoryNetwork, Transport};

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn waits_that_overlap_count_once_and_idle_time_does_not_count() {
        let backlog = AcceptBacklog::default();
        let first = backlog.enter();
        advance(SECOND).await;
        let second = backlog.enter();
        backlog.refuse(4 * SECOND);
        backlog.refuse(SECOND);
        advance(SECOND).await;
        assert_eq!(backlog.take(), 2 * SECOND);
        drop((first, second));
        advance(60 * SECOND).await;
        let third = backlog.enter();
        advance(SECOND).await;
        drop(third);
        advance(60 * SECOND).await;
        assert_eq!([backlog.take(), backlog.take()], [4 * SECOND, Duration::ZERO]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_accepted_connection_waits_until_the_event_loop_takes_it() {
        let network = Arc::new(MemoryNetwork::new());
        let mut links = Links::new(network.clone(), LinkLimits::default());
        links.serve(network.listen("a").await.unwrap());
        tokio::time::sleep(60 * SECOND).await;
        let _dialer = network.connect("a").await.unwrap();
        tokio::time::sleep(SECOND).await;
        assert!(matches!(links.next().await, LinkEvent::Accepted(_)));
        advance(60 * SECOND).await;
        assert_eq!(links.backlog().take(), SECOND);
    }
}
