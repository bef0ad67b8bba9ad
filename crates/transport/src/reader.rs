//! The task that reads a link, with a second way to run it.
//!
//! A runtime runs its tasks in the order in which they became ready, and only a few between two turns of the event
//! loop. If thousands of clients send at once, the task of a follower's link would wait behind all of theirs, and the
//! leader would step down for lack of a quorum. So the event loop can run such a task itself.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

/// Runs a task ahead of its turn. It does nothing once the task has ended.
#[derive(Default)]
pub(crate) struct Reader(Weak<Mutex<Reading>>);

struct Reading {
    /// `None` after its end.
    future: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// Waker of the task. The future always gets this one, so the task misses no wake-up.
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
    /// Also returns the future to spawn.
    pub(crate) fn new(future: impl Future<Output = ()> + Send + 'static) -> (Self, impl Future<Output = ()>) {
        let reading =
            Arc::new(Mutex::new(Reading { future: Some(Box::pin(future)), waker: Waker::noop().clone() }));
        let reader = Reader(Arc::downgrade(&reading));
        let task = poll_fn(move |context| {
            // A future that has panicked must not run again.
            let Ok(mut reading) = reading.lock() else { return Poll::Ready(()) };
            reading.waker.clone_from(context.waker());
            reading.poll()
        });
        (reader, task)
    }

    /// Reads what has arrived, unless another thread is doing that.
    pub(crate) fn run(&self) {
        if let Some(reading) = self.0.upgrade()
            && let Ok(mut reading) = reading.try_lock()
            && reading.poll().is_ready()
        {
            reading.waker.wake_by_ref();
        }
    }
}
