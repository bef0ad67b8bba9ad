//! Lets an event loop skip the sources of events that have nothing new.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use tokio::task::coop::has_budget_remaining;

/// A source of events, such as a channel or a timer, that isn't polled again until it has woken its task.
///
/// An event loop waits for many sources, and most wake-ups come from just one of them.
#[doc(hidden)]
#[derive(Debug)]
pub struct Gated<S> {
    source: S,
    gate: Arc<Gate>,
    /// The waker that the source gets, which opens `gate`.
    opener: Waker,
    /// A copy of the gate's waker that needs no lock.
    task: Waker,
}

#[derive(Debug)]
struct Gate {
    is_open: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for Gate {
    fn wake(self: Arc<Self>) {
        self.is_open.store(true, SeqCst);
        self.task.lock().unwrap_or_else(PoisonError::into_inner).wake_by_ref();
    }
}

impl<S> Gated<S> {
    /// Wraps a source. From now on, you may wait for it only through [`Gated::poll`].
    pub fn new(source: S) -> Self {
        let task = Waker::noop().clone();
        let gate = Arc::new(Gate { is_open: AtomicBool::new(true), task: Mutex::new(task.clone()) });
        Gated { source, opener: gate.clone().into(), gate, task }
    }

    /// Calls `poll`, unless it returned `Pending` last time and the source hasn't woken the task since.
    #[inline]
    pub fn poll<T>(
        &mut self,
        context: &Context<'_>,
        poll: impl FnOnce(&mut S, &mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if !self.task.will_wake(context.waker()) {
            self.task = context.waker().clone();
            *self.gate.task.lock().unwrap_or_else(PoisonError::into_inner) = self.task.clone();
        }
        if !self.gate.is_open.load(SeqCst) {
            return Poll::Pending;
        }
        self.gate.is_open.store(false, SeqCst);
        let result = poll(&mut self.source, &mut Context::from_waker(&self.opener));
        // A source that found tokio's budget used up hasn't registered the waker.
        if result.is_ready() || !has_budget_remaining() {
            self.gate.is_open.store(true, SeqCst);
        }
        result
    }

    /// Returns the source if it may have an event.
    #[inline]
    pub fn if_woken(&mut self) -> Option<&mut S> {
        self.gate.is_open.load(SeqCst).then_some(&mut self.source)
    }

    /// Returns the source, for any use that doesn't register a waker.
    pub fn get_mut(&mut self) -> &mut S {
        &mut self.source
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[tokio::test]
    async fn an_idle_source_is_skipped_and_wakes_the_task_that_polled_last() {
        let (sender, receiver) = unbounded_channel();
        let mut gated = Gated::new(receiver);
        let nobody = Context::from_waker(Waker::noop());
        assert!(gated.poll(&nobody, |it, context| it.poll_recv(context)).is_pending());
        assert!(gated.poll(&nobody, |_, _| Poll::Ready(())).is_pending() && gated.if_woken().is_none());

        tokio::spawn(async move { [1, 2].map(|number| sender.send(number)) });
        for expected in [Some(1), Some(2), None] {
            assert_eq!(poll_fn(|context| gated.poll(context, |it, cx| it.poll_recv(cx))).await, expected);
        }
    }
}
