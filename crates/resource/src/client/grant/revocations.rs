//! Grants that a resource can take back one by one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::{Index, Sequence};
use tokio::sync::watch;

/// The revocable requests and grants of one session. The event sink uses it with the session's lock held.
#[derive(Default)]
pub(super) struct Revocations(Mutex<BTreeMap<Sequence, watch::Sender<Index>>>);

/// The entry of one request in its [`Revocations`]. It lasts from the submission until the grant is dropped,
/// because a revocation can arrive before the program has seen the grant.
pub(super) struct Revocable {
    table: Arc<Revocations>,
    request: Sequence,
    /// The grant is revoked once this has reached its index.
    pub(super) revoked: watch::Receiver<Index>,
}

impl Revocations {
    pub(super) fn add(self: &Arc<Self>, request: Sequence) -> Revocable {
        let (sender, revoked) = watch::channel(Index::ZERO);
        self.senders().insert(request, sender);
        Revocable { table: self.clone(), request, revoked }
    }

    pub(super) fn revoke(&self, request: Sequence) {
        if let Some(sender) = self.senders().get(&request) {
            sender.send_replace(Index(u64::MAX));
        }
    }

    fn senders(&self) -> MutexGuard<'_, BTreeMap<Sequence, watch::Sender<Index>>> {
        // No operation leaves the table half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Revocable {
    fn drop(&mut self) {
        self.table.senders().remove(&self.request);
    }
}
