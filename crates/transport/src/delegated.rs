//! Batches of writes that the event loop hands to another thread.

use std::{fmt, mem};

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::inbox::Notice;
use crate::link::{Attempt, Write};

/// A batch of writes that [`Links::delegate_writes`](crate::Links::delegate_writes) offloads to another
/// thread.
///
/// You must call [`DelegatedWrites::run`], which you can do on any thread. If you drop the batch instead, its
/// connections are closed.
#[must_use]
pub struct DelegatedWrites {
    links: Vec<u64>,
    writes: Vec<(Write, oneshot::Sender<Attempt>)>,
    runtime: Handle,
    notifier: mpsc::UnboundedSender<Notice>,
}

impl DelegatedWrites {
    pub(crate) fn new(notifier: mpsc::UnboundedSender<Notice>) -> Self {
        DelegatedWrites { links: Vec::new(), writes: Vec::new(), runtime: Handle::current(), notifier }
    }

    /// Adds a write to the batch, and returns the channel that will receive its outcome.
    pub(crate) fn add(&mut self, link: u64, write: Write) -> oneshot::Receiver<Attempt> {
        let (sender, attempt) = oneshot::channel();
        self.links.push(link);
        self.writes.push((write, sender));
        attempt
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// Writes as much data to each connection as that connection accepts immediately.
    ///
    /// This method never waits for a slow connection. A background task finishes any write that would block.
    pub fn run(mut self) {
        // Enter the runtime, because a transport may create timers or spawn tasks while it writes.
        let _entered = self.runtime.enter();
        for (write, result) in self.writes.drain(..) {
            let _ = result.send(write.attempt());
        }
    }
}

impl Drop for DelegatedWrites {
    fn drop(&mut self) {
        // Drop the remaining writes before notifying the event loop, so that it finds every write either
        // attempted or dropped.
        self.writes.clear();
        if !self.is_empty() {
            let _ = self.notifier.send(Notice::Attempted(mem::take(&mut self.links)));
        }
    }
}

impl fmt::Debug for DelegatedWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelegatedWrites").field("links", &self.links.len()).finish_non_exhaustive()
    }
}
