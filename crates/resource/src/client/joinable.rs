//! A wrapper that lets synchronous code block on a future whose output isn't a `Result`.

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use pin_project_lite::pin_project;
use tokio::sync::mpsc;

pin_project! {
    /// A future that you can either await or block on with [`Joinable::join`].
    ///
    /// Atomix uses this type for futures whose output is not a `Result`, such as waiting for a lock to be
    /// lost. Futures that return a `Result` get their `join` method from the `atomix::Join` trait instead.
    ///
    /// ```
    /// use atomix_resource::Joinable;
    ///
    /// fn answer() -> Joinable<impl Future<Output = u32>> {
    ///     Joinable::new(async { 42 })
    /// }
    ///
    /// assert_eq!(answer().join(), 42);
    /// ```
    #[must_use = "this future does nothing unless you await it or call `join`"]
    pub struct Joinable<F> {
        #[pin]
        future: F,
    }
}

impl<F: Future> Joinable<F> {
    /// Wraps `future` so that it can be joined.
    ///
    /// The future must not require an async runtime on the thread that polls it. The timers of a
    /// [`Session`](crate::Session) meet this requirement.
    pub fn new(future: F) -> Self {
        Joinable { future }
    }

    /// Blocks the current thread until the future completes, and returns its output.
    ///
    /// You can also call this method inside tokio's `spawn_blocking`.
    ///
    /// # Panics
    /// Panics if it is called from async code, as tokio's blocking methods do. Use `.await` there instead.
    #[track_caller]
    pub fn join(self) -> F::Output {
        let (sender, mut wakes) = mpsc::channel(1);
        let waker = Waker::from(Arc::new(Unblock(sender)));
        let mut future = pin!(self.future);
        // Queue a wakeup so that `blocking_recv` runs before the first poll. Calling `join` from async code
        // then always panics, even if the future is already ready.
        waker.wake_by_ref();
        loop {
            wakes.blocking_recv();
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
        }
    }
}

impl<F: Future> Future for Joinable<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.project().future.poll(cx)
    }
}

impl<F> fmt::Debug for Joinable<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Joinable")
    }
}

/// A waker that unblocks the thread in [`Joinable::join`].
struct Unblock(mpsc::Sender<()>);

impl Wake for Unblock {
    fn wake(self: Arc<Self>) {
        // If the channel is full, a wakeup is already pending.
        let _ = self.0.try_send(());
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_blocking_job_waits_for_async_code() {
        let ((begin, begun), (send, receive)) = (oneshot::channel(), oneshot::channel());
        let future = Joinable::new(async {
            begin.send(()).unwrap();
            receive.await.unwrap()
        });
        let job = tokio::task::spawn_blocking(|| future.join());
        begun.await.unwrap();
        send.send(7).unwrap();
        assert_eq!(job.await.unwrap(), 7);
    }

    #[tokio::test]
    #[should_panic = "Cannot block the current thread"]
    async fn async_code_is_never_blocked() {
        Joinable::new(async {}).join();
    }
}
