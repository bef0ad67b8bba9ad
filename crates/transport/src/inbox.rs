//! The way from the tasks of one link to the event loop.
//!
//! The reports of a link wait in its own inbox, so they stay in order. Each report puts a notice into one of
//! two queues. An inbox has a small capacity, so a busy link can't fill a queue at the cost of other links.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::{BacklogEntry, Connection, TransportError};

/// Reports of one link that may wait for the event loop. When there are more, its tasks pause.
const CAPACITY: usize = 2;
/// The same limit for a preferred link.
const PREFERRED_CAPACITY: usize = 128;

/// Message from a task of a link to the event loop.
pub(crate) enum Report {
    Connected(Connection),
    Frames(Vec<Bytes>),
    Ended(TransportError),
    Sent,
    Stalled,
}

pub(crate) enum Notice {
    /// The inbox of this link may hold a report.
    Link(u64),
    /// Another thread has attempted the writes of these links.
    Attempted(Vec<u64>),
    /// A connection came in. The permit limits the number of these notices.
    Accepted(Connection, OwnedSemaphorePermit, BacklogEntry),
}

/// What waits for the event loop, either from preferred links or from the others.
pub(crate) struct Queue {
    pub(crate) notifier: mpsc::UnboundedSender<Notice>,
    pub(crate) notices: mpsc::UnboundedReceiver<Notice>,
    /// Links whose end was not reported yet.
    pub(crate) lost: VecDeque<(u64, TransportError)>,
}

impl Queue {
    pub(crate) fn new() -> Self {
        let (notifier, notices) = mpsc::unbounded_channel();
        Queue { notifier, notices, lost: VecDeque::new() }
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
    /// Whether incomplete frames count for no allowance.
    exempt: bool,
}

impl Inbox {
    pub(crate) fn new(link: u64, queue: &Queue) -> Arc<Self> {
        let notifier = queue.notifier.clone();
        let state = State { reports: VecDeque::new(), notifier, preferred: false, exempt: false };
        Arc::new(Inbox { link, free_slots: Semaphore::new(CAPACITY), state: Mutex::new(state) })
    }

    /// Adds a report, and waits while the inbox is full (backpressure). A closed inbox drops the report.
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

    /// Announces all waiting and later reports in `queue`. The earlier notices do no harm.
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
