//! The requests of this process that wait for a verdict.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use atomix_protocol::{Index, Sequence};
use tokio::sync::{oneshot, watch};

use super::requests::Denied;

/// How a request ended: with a grant and its index, or without one.
pub(super) type Decision<G> = Result<(Index, G), Denied>;

/// Requests that wait for an event, and what was revoked.
///
/// The event sink and [`Waiters::join`] run with the session's lock held. So nothing in here calls the
/// session, and the lock in here is held only for one access to the table.
pub(super) struct Waiters<G> {
    requests: Mutex<BTreeMap<Sequence, oneshot::Sender<Decision<G>>>>,
    /// All grants up to this index are revoked.
    revoked: watch::Sender<Index>,
    /// An operator has revoked the grants up to this index.
    revoked_by_operator: AtomicU64,
}

impl<G> Waiters<G> {
    pub(super) fn new() -> Self {
        let revoked = watch::Sender::new(Index::ZERO);
        Waiters { requests: Mutex::default(), revoked, revoked_by_operator: AtomicU64::new(0) }
    }

    /// Adds a request. The receiver gets its verdict.
    pub(super) fn join(&self, request: Sequence) -> oneshot::Receiver<Decision<G>> {
        let (sender, receiver) = oneshot::channel();
        self.requests().insert(request, sender);
        receiver
    }

    /// Removes a request. A verdict that arrives later is ignored.
    pub(super) fn leave(&self, request: Sequence) {
        let left = self.requests().remove(&request);
        drop(left);
    }

    pub(super) fn decide(&self, request: Sequence, decided: Decision<G>) {
        let waiting = self.requests().remove(&request);
        if let Some(waiting) = waiting {
            // A request that was dropped meanwhile gives the grant back itself.
            let _ = waiting.send(decided);
        }
    }

    /// Ends all requests.
    pub(super) fn fail(&self, error: &Denied) {
        let waiting = std::mem::take(&mut *self.requests());
        for waiting in waiting.into_values() {
            let _ = waiting.send(Err(error.clone()));
        }
    }

    /// Revokes all grants up to this index, also those that their requests have not received yet.
    pub(super) fn revoke(&self, through: Index) {
        self.revoked.send_if_modified(|revoked| {
            let is_later = *revoked < through;
            if is_later {
                *revoked = through;
            }
            is_later
        });
    }

    /// Notes that the revocation which follows is an operator's.
    pub(super) fn note_operator(&self, through: Index) {
        self.revoked_by_operator.fetch_max(through.0, Ordering::AcqRel);
    }

    pub(super) fn revoked_by_operator(&self) -> Index {
        Index(self.revoked_by_operator.load(Ordering::Acquire))
    }

    pub(super) fn revoked(&self) -> watch::Receiver<Index> {
        self.revoked.subscribe()
    }

    fn requests(&self) -> MutexGuard<'_, BTreeMap<Sequence, oneshot::Sender<Decision<G>>>> {
        // No operation leaves the table half changed.
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
