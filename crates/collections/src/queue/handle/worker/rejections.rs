//! Tells a worker whether its handler's [`QueueError::Full`] came from a batch that can never fit.
//!
//! The error can't say so itself. It has no fields, and applications match on it to split a batch. Instead,
//! every call that a full queue rejects leaves a note for the attempt whose handler is being polled.
//!
//! A call may also run outside any handler, in a tokio task that the handler spawned or in an application's
//! own `take` loop. Its note then goes to a record for the whole process. An attempt without a note of its
//! own relies on that record only if every rejection since the attempt started was an oversized batch. When
//! in doubt, the worker postpones the task and decides again after the next run.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::room::Waiting;
use crate::queue::error::QueueError;
use crate::queue::handle::capacity::Oversized;

thread_local! {
    /// The rejection record of the attempt whose handler is currently being polled on this thread.
    static CURRENT: RefCell<Option<Arc<Rejections>>> = const { RefCell::new(None) };
}

static OUTSIDE_HANDLERS: Mutex<Record> = Mutex::new(Record::EMPTY);

/// A summary of a series of rejections, which are numbered from 1.
#[derive(Clone, Copy)]
struct Record {
    count: u64,
    /// The number of the most recent rejection that was temporary, meaning that the call may succeed later.
    last_temporary: u64,
    /// The most recent rejection, if its cause was an oversized batch.
    oversized: Option<Oversized>,
}

impl Record {
    const EMPTY: Record = Record { count: 0, last_temporary: 0, oversized: None };

    fn add(&mut self, oversized: Option<Oversized>) {
        self.count += 1;
        self.oversized = oversized;
        if oversized.is_none() {
            self.last_temporary = self.count;
        }
    }

    fn only_oversized_after(self, number: u64) -> Option<Oversized> {
        self.oversized.filter(|_| self.count > number && self.last_temporary <= number)
    }
}

fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records that a full queue rejected a call. `oversized` is `None` if the call may succeed later.
pub(in crate::queue::handle) fn note(oversized: Option<Oversized>) {
    CURRENT.with_borrow(|current| {
        lock(current.as_ref().map_or(&OUTSIDE_HANDLERS, |attempt| &attempt.own)).add(oversized);
    });
}

/// Converts the error from adding a single task into a `QueueError`, and records a rejection if the queue was
/// full.
pub(in crate::queue::handle) fn noted(error: impl Into<QueueError>) -> QueueError {
    let error = error.into();
    if error == QueueError::Full {
        note(None);
    }
    error
}

/// Returns whether the caller is the handler of a task from the queue at `path`.
pub(in crate::queue::handle) fn is_handler_of(path: &str) -> bool {
    CURRENT
        .with_borrow(|current| current.as_ref().is_some_and(|attempt| attempt.waiting.queue.path() == path))
}

/// Returns the record of the attempt whose handler is the caller, if there is one.
pub(super) fn current() -> Option<Arc<Rejections>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Tracks the calls that were rejected during one attempt because a queue was full.
pub(super) struct Rejections {
    pub(super) waiting: Waiting,
    own: Mutex<Record>,
    /// The value of `OUTSIDE_HANDLERS.count` at the start of the attempt.
    start: u64,
}

impl Rejections {
    pub(super) fn new(waiting: Waiting) -> Arc<Self> {
        let start = lock(&OUTSIDE_HANDLERS).count;
        Arc::new(Rejections { waiting, own: Mutex::new(Record::EMPTY), start })
    }

    /// Runs `handler`, and attributes any rejections that occur while it is being polled to this attempt.
    pub(super) fn watch<F: Future + Unpin>(
        self: Arc<Self>,
        mut handler: F,
    ) -> impl Future<Output = F::Output> {
        struct Restore(Option<Arc<Rejections>>);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        poll_fn(move |cx| {
            let _restore = Restore(CURRENT.replace(Some(self.clone())));
            Pin::new(&mut handler).poll(cx)
        })
    }

    /// Returns the oversized batch that explains why the handler failed with a full queue, if there is one.
    pub(super) fn oversized(&self) -> Option<Oversized> {
        let own = *lock(&self.own);
        if own.count > 0 { own.oversized } else { lock(&OUTSIDE_HANDLERS).only_oversized_after(self.start) }
    }
}
