//! The closures to which the running code belongs.
//!
//! Code belongs to a closure while that closure is called or its future is polled. So closures that are
//! joined in one task stay apart. Tokio does not tell which code has spawned a task. But a task needs a
//! handle of its own, so a handle that a closure clones belongs to that closure too. One that it opens does
//! not: a program may open its handles on first use, and share them among all tasks.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use super::log::{ClosureLog, OwnWrite, ResourceInSession};
use crate::state::footprint::KeysWritten;

thread_local! {
    /// The closures that this thread is running.
    static RUNNING: RefCell<Enclosing> = const { RefCell::new(Enclosing(None)) };
}

/// A set of closures. A closure leaves it when its transaction or update has ended.
#[derive(Clone, Default)]
pub(crate) struct Enclosing(Option<Arc<[Weak<ClosureLog>]>>);

impl Enclosing {
    /// Returns the closures that this thread is running.
    pub(crate) fn running() -> Self {
        // A destructor may use a handle while its thread ends.
        RUNNING.try_with(|running| running.borrow().clone()).unwrap_or_default()
    }

    /// Returns these closures and those that this thread is running.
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

    /// Adds a write that is about to be submitted to the log of each closure.
    pub(crate) fn note(&self, place: ResourceInSession, keys: KeysWritten) -> Arc<OwnWrite> {
        let write = OwnWrite::new(place, keys);
        for log in self.logs() {
            log.add_write(write.clone());
        }
        write
    }
}

impl ClosureLog {
    /// Runs code as a part of this closure.
    pub(crate) fn enter<T>(self: &Arc<Self>, code: impl FnOnce() -> T) -> T {
        Enclosing::running().and(&Enclosing(Some([Arc::downgrade(self)].into()))).run(code)
    }
}

impl Enclosing {
    /// Runs code as a part of these closures, and of no others.
    pub(crate) fn run<T>(self, code: impl FnOnce() -> T) -> T {
        /// Restores the outer closures, also after a panic.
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
