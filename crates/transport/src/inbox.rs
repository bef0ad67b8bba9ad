//! Carries messages from a connection's background tasks to the event loop.
//!
//! Each link has its own *inbox*, which keeps its *reports* in order. For every report, a *notice* is added
//! to one of two shared queues, one for preferred links and one for all others. Inboxes are small, so a busy
//! link can't flood a queue and delay the other links.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::{BacklogEntry, Connection, Gated, TransportError};

/// The maximum number of messages from a link's tasks that can wait for the event loop, unless the link is
/// preferred. The tasks wait while the inbox is full.
const CAPACITY: usize = 2;
/// The inbox capacity of a link that was given priority with `Links::prefer`.
const PREFERRED_CAPACITY: usize = 128;

/// A message from one of a link's tasks to the event loop.
pub(crate) enum Report {
    Connected(Connection),
    Frames(Vec<Bytes>),
    Ended(TransportError),
    /// The task that was finishing a blocked write is done.
    Sent,
    /// A blocked write exceeded its time limit, but is still running.
    Stalled,
}

/// Tells the event loop that there is work to do.
pub(crate) enum Notice {
    /// This link's inbox may contain a report.
    Link(u64),
    /// Another thread finished with the writes that were delegated to it for these links. It either attempted
    /// or dropped each write.
    Attempted(Vec<u64>),
    /// The listener accepted a connection. The permit limits how many such connections can be queued.
    Accepted(Connection, OwnedSemaphorePermit, BacklogEntry),
}

/// The pending work for the event loop. There is one queue for preferred links and one for all others.
pub(crate) struct Queue {
    pub(crate) notifier: mpsc::UnboundedSender<Notice>,
    pub(crate) notices: Gated<mpsc::UnboundedReceiver<Notice>>,
    /// The links that were lost, but that haven't been reported as `LinkEvent::Closed` yet.
    pub(crate) lost: VecDeque<(u64, TransportError)>,
}

impl Queue {
    pub(crate) fn new() -> Self {
        let (notifier, notices) = mpsc::unbounded_channel();
        Queue { notifier, notices: Gated::new(notices), lost: VecDeque::new() }
    }

    pub(crate) fn try_next(&mut self) -> Option<Notice> {
        self.notices.if_woken()?.try_recv().ok()
    }

    /// Like `try_next`, but wakes the task for the next notice if there is none now.
    pub(crate) fn poll_next(&mut self, context: &Context<'_>) -> Option<Notice> {
        match self.notices.poll(context, mpsc::UnboundedReceiver::poll_recv) {
            Poll::Ready(notice) => notice,
            Poll::Pending => None,
        }
    }
}

pub(crate) struct Inbox {
    link: u64,
    free_slots: Semaphore,
    state: Mutex<State>,
}

struct State {
    reports: VecDeque<Report>,
    notifier: mpsc::UnboundedSender<Notice>,
    preferred: bool,
    /// Whether the link's partially received frames are exempt from its client's memory limit (see
    /// `Allowance`).
    exempt: bool,
}

impl Inbox {
    pub(crate) fn new(link: u64, queue: &Queue) -> Arc<Self> {
        let notifier = queue.notifier.clone();
        let state = State { reports: VecDeque::new(), notifier, preferred: false, exempt: false };
        Arc::new(Inbox { link, free_slots: Semaphore::new(CAPACITY), state: Mutex::new(state) })
    }

    /// Adds a report, first waiting for a free slot if the inbox is full. If the inbox is closed, the report
    /// is dropped.
    pub(crate) async fn post(&self, report: Report) {
        let Ok(room) = self.free_slots.acquire().await else { return };
        room.forget();
        let mut state = self.state();
        state.reports.push_back(report);
        let _ = state.notifier.send(Notice::Link(self.link));
    }

    pub(crate) fn take(&self) -> Option<Report> {
        let report = self.state().reports.pop_front()?;
        self.free_slots.add_permits(1);
        Some(report)
    }

    /// Marks the link as preferred and sends its notices to `queue` from now on.
    ///
    /// Reports that are already waiting get a new notice in `queue`. The event loop ignores their old
    /// notices.
    pub(crate) fn prefer(&self, queue: &Queue) {
        let mut state = self.state();
        state.preferred = true;
        state.exempt = true;
        state.notifier = queue.notifier.clone();
        for _ in &state.reports {
            let _ = state.notifier.send(Notice::Link(self.link));
        }
        self.free_slots.add_permits(PREFERRED_CAPACITY - CAPACITY);
    }

    pub(crate) fn is_preferred(&self) -> bool {
        self.state().preferred
    }

    pub(crate) fn exempt(&self) {
        self.state().exempt = true;
    }

    pub(crate) fn is_exempt(&self) -> bool {
        self.state().exempt
    }

    pub(crate) fn close(&self) {
        self.free_slots.close();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
