//! Ensures that the other tasks on the event loop's runtime get to run between loop iterations.
//!
//! These tasks read from the server's outgoing connections and finish its socket writes. A single-threaded
//! runtime runs them only while the future in `block_on` is pending. If the socket threads or the application
//! always had another event ready, the loop would never wait, and a leader would miss its followers'
//! responses.

use std::future::poll_fn;
use std::pin::pin;

use tokio::task::yield_now;

/// Awaits `wait`, and lets the runtime poll its sockets, timers and tasks even if `wait` is ready immediately.
pub(super) async fn with_pause<T>(wait: impl Future<Output = T>) -> T {
    let mut wait = pin!(wait);
    let mut has_waited = false;
    let output = poll_fn(|context| {
        let poll = wait.as_mut().poll(context);
        has_waited |= poll.is_pending();
        poll
    })
    .await;
    if !has_waited {
        yield_now().await;
    }
    output
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::time::Duration;

    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn tasks_and_their_timers_run_although_an_event_is_always_ready() {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let task = runtime.spawn(async { tokio::time::sleep(Duration::from_millis(1)).await });
        for _ in 0..5 {
            runtime.block_on(with_pause(ready(())));
            std::thread::sleep(Duration::from_millis(3));
        }
        assert!(task.is_finished());
    }
}
