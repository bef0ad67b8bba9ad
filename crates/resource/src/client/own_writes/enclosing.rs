//! Tracks which transaction and update closures the running code belongs to.
//!
//! Code belongs to a closure while that closure is being called or its future is being polled. This keeps
//! closures apart even if they are joined in a single task.
//!
//! Tokio doesn't reveal which code spawned a task. However, a spawned task needs its own handle, so a handle
//! that a closure *clones* also belongs to that closure. A handle that a closure *opens* doesn't, because an
//! application may open its handles on first use and then share them among all of its tasks.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use super::log::{ClosureLog, OwnWrite, ResourceInSession};
use crate::state::footprint::KeysWritten;

thread_local! {
    /// The closures that are currently running on this thread.
    static RUNNING: RefCell<Enclosing> = const { RefCell::new(Enclosing(None)) };
}

/// A set of transaction and update closures, stored as weak references to their logs. A closure drops out of
/// the set when its transaction or update finishes.
#[derive(Clone, Default)]
pub(crate) struct Enclosing(Option<Arc<[Weak<ClosureLog>]>>);

impl Enclosing {
    /// Returns the closures that are currently running on this thread.
    pub(crate) fn running() -> Self {
        // A destructor may use a handle during thread shutdown, after the thread-local has been destroyed.
        RUNNING.try_with(|running| running.borrow().clone()).unwrap_or_default()
    }

    /// Returns the union of this set and the closures that are currently running on this thread.
    pub(crate) fn and_running(&self) -> Self {
        self.and(&Self::running())
    }

    pub(crate) fn and(&self, other: &Self) -> Self {
        if self.0.is_none() {
            return other.clone();
        }
        let mut all: Vec<_> = self.logs().collect();
        for log in other.logs() {
            if !all.iter().any(|known| Arc::ptr_eq(known, &log)) {
                all.push(log);
            }
        }
        Self::of(all)
    }

    pub(crate) fn without(&self, log: &Weak<ClosureLog>) -> Self {
        Self::of(self.logs().filter(|known| Arc::as_ptr(known) != log.as_ptr()).collect())
    }

    fn of(logs: Vec<Arc<ClosureLog>>) -> Self {
        Enclosing((!logs.is_empty()).then(|| logs.iter().map(Arc::downgrade).collect()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn logs(&self) -> impl Iterator<Item = Arc<ClosureLog>> {
        self.0.iter().flat_map(|logs| logs.iter()).filter_map(Weak::upgrade)
    }

    /// Records a write in the log of each closure in this set. Call this just before submitting the write.
    pub(crate) fn note(&self, place: ResourceInSession, keys: KeysWritten) -> Arc<OwnWrite> {
        let write = OwnWrite::new(place, keys);
        for log in self.logs() {
            log.add_write(write.clone());
        }
        write
    }
}

impl ClosureLog {
    /// Runs `code` and attributes its writes to the closure that owns this log, as well as to any closures
    /// that are already running.
    pub(crate) fn enter<T>(self: &Arc<Self>, code: impl FnOnce() -> T) -> T {
        Enclosing::running().and(&Enclosing(Some([Arc::downgrade(self)].into()))).run(code)
    }
}

impl Enclosing {
    /// Runs `code` and attributes its writes only to the closures in this set. Any other closures that are
    /// running on this thread are ignored until `code` returns.
    pub(crate) fn run<T>(self, code: impl FnOnce() -> T) -> T {
        /// Restores the previous set of closures when dropped, even after a panic.
        struct Outer(Enclosing);

        impl Drop for Outer {
            fn drop(&mut self) {
                RUNNING.set(std::mem::take(&mut self.0));
            }
        }

        let _outer = Outer(RUNNING.replace(self));
        code()
    }
}
