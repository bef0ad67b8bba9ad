//! Lets the tasks of the loop's own runtime run between any two turns.
//!
//! They read the links that the server has dialled, and complete its writes. A runtime with one thread runs them
//! only while its caller waits. If socket threads or the program always have the next event ready, the loop never
//! waits, and a leader would miss the replies of its followers.

use std::future::poll_fn;
use std::pin::pin;

use tokio::runtime::Runtime;
use tokio::task::yield_now;

/// As [`Runtime::block_on`], but the runtime polls its sockets, timers and tasks even if `wait` is ready at once.
pub(super) fn block_on<T>(runtime: &Runtime, wait: impl Future<Output = T>) -> T {
    let mut wait = pin!(wait);
    let mut has_waited = false;
    let output = runtime.block_on(poll_fn(|context| {
        let poll = wait.as_mut().poll(context);
        has_waited |= poll.is_pending();
        poll
    }));
    if !has_waited {
        runtime.block_on(yield_now());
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
            block_on(&runtime, ready(()));
            std::thread::sleep(Duration::from_millis(3));
        }
        assert!(task.is_finished());
    }
}
