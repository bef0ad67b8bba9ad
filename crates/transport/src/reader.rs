//! Lets the event loop poll a link's reading task directly.
//!
//! The runtime runs tasks in the order in which they became ready, and runs only a few of them between two
//! iterations of the event loop. If thousands of clients send at the same time, the task that reads from a
//! follower would wait behind all of their tasks. The leader would then stop hearing from a quorum and step
//! down.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

/// A handle for polling a reading task without waiting for the runtime to schedule it. The handle does
/// nothing once the task has finished.
#[derive(Default)]
pub(crate) struct Reader(Weak<Mutex<Reading>>);

struct Reading {
    /// The future that reads from the link, or `None` once it has completed.
    future: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The spawned task's waker. The future is always polled with this waker, even by the event loop, so that
    /// the task never misses a wakeup.
    waker: Waker,
}

impl Reading {
    fn poll(&mut self) -> Poll<()> {
        if let Some(future) = &mut self.future {
            std::task::ready!(future.as_mut().poll(&mut Context::from_waker(&self.waker)));
            self.future = None;
        }
        Poll::Ready(())
    }
}

impl Reader {
    /// Wraps `future`, and returns the handle along with the future that the caller must spawn.
    pub(crate) fn new(future: impl Future<Output = ()> + Send + 'static) -> (Self, impl Future<Output = ()>) {
        let reading =
            Arc::new(Mutex::new(Reading { future: Some(Box::pin(future)), waker: Waker::noop().clone() }));
        let reader = Reader(Arc::downgrade(&reading));
        let task = poll_fn(move |context| {
            // A poisoned lock means that the future panicked, so it must not be polled again.
            let Ok(mut reading) = reading.lock() else { return Poll::Ready(()) };
            reading.waker.clone_from(context.waker());
            reading.poll()
        });
        (reader, task)
    }

    /// Polls the future on the current thread, unless another thread is already polling it.
    pub(crate) fn run(&self) {
        if let Some(reading) = self.0.upgrade()
            && let Ok(mut reading) = reading.try_lock()
            && reading.poll().is_ready()
        {
            reading.waker.wake_by_ref();
        }
    }
}
