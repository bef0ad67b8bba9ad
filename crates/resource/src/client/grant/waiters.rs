//! The table of one session's requests that are waiting for a verdict from a resource.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use atomix_protocol::{Index, Sequence};
use tokio::sync::{oneshot, watch};

use super::requests::Denied;

/// The outcome of a request: either the grant's entry number and data, or the reason why it was denied.
pub(super) type Decision<G> = Result<(Index, G), Denied>;

/// Tracks the requests that are waiting for a verdict, and which grants have been revoked.
///
/// The event callback and [`Waiters::join`] run while the session's lock is held. This type must therefore
/// never call into the session, and holds its own lock only for a single access to the table.
pub(super) struct Waiters<G> {
    requests: Mutex<BTreeMap<Sequence, oneshot::Sender<Decision<G>>>>,
    /// All grants up to this index are revoked.
    revoked: watch::Sender<Index>,
    /// An operator revoked all grants that were issued at or before this entry number.
    revoked_by_operator: AtomicU64,
}

impl<G> Waiters<G> {
    pub(super) fn new() -> Self {
        let revoked = watch::Sender::new(Index::ZERO);
        Waiters { requests: Mutex::default(), revoked, revoked_by_operator: AtomicU64::new(0) }
    }

    /// Adds a request, and returns a receiver for its verdict.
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
            // If the request was dropped in the meantime, its destructor releases the grant.
            let _ = waiting.send(decided);
        }
    }

    /// Fails all waiting requests with `error`.
    pub(super) fn fail(&self, error: &Denied) {
        let waiting = std::mem::take(&mut *self.requests());
        for waiting in waiting.into_values() {
            let _ = waiting.send(Err(error.clone()));
        }
    }

    /// Revokes all grants that were issued at or before the entry number `through`. This includes grants that
    /// the requesting tasks haven't received yet.
    pub(super) fn revoke(&self, through: Index) {
        self.revoked.send_if_modified(|revoked| {
            let is_later = *revoked < through;
            if is_later {
                *revoked = through;
            }
            is_later
        });
    }

    /// Records that an operator is revoking the grants up to `through`. The revocation itself arrives in a
    /// separate event.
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
        // Poisoning can be ignored, because no operation leaves the table partly updated.
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
