//! Helpers for spawning background tasks and bursts of calls in the test application.

use std::rc::Rc;

use tokio::task::{JoinHandle, spawn_local};

use super::Step;

/// Returns the number of calls in a burst. A client sends at most 1,024 commands ahead.
pub(crate) fn burst_calls() -> u64 {
    test_sizes::pick(1_200, 5_000)
}

/// A task that ends when it is dropped.
pub(crate) struct Background<T>(JoinHandle<T>);

impl<T: 'static> Background<T> {
    pub(crate) fn spawn(work: impl Future<Output = T> + 'static) -> Self {
        Background(spawn_local(work))
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.is_finished()
    }

    /// Waits for the result. A panic of the task goes on in the caller.
    pub(crate) async fn join(mut self) -> T {
        (&mut self.0).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }
}

impl<T> Drop for Background<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Starts [`burst_calls`] tasks that each make one call with their number, from 1. Returns their results in that
/// order.
pub(crate) async fn burst<H: Clone + 'static, T: 'static>(
    handle: &H,
    call: impl AsyncFn(&H, u64) -> Step<T> + 'static,
) -> Step<Vec<T>> {
    let shared = Rc::new((handle.clone(), call));
    let start = |number| {
        let shared = shared.clone();
        Background::spawn(async move { shared.1(&shared.0, number).await })
    };
    let mut results = Vec::new();
    for task in Vec::from_iter((1..=burst_calls()).map(start)) {
        results.push(task.join().await?);
    }
    Ok(results)
}
