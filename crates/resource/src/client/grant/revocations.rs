//! Tracks revocations for resources that revoke grants individually.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::{Index, Sequence};
use tokio::sync::watch;

/// The revocable requests and grants of one session. The event callback accesses this table while it holds
/// the session's lock.
#[derive(Default)]
pub(super) struct Revocations(Mutex<BTreeMap<Sequence, watch::Sender<Index>>>);

/// One request's entry in [`Revocations`].
///
/// The entry exists from when the request is submitted until the grant is dropped, because a revocation can
/// arrive before the application has seen the grant.
pub(super) struct Revocable {
    table: Arc<Revocations>,
    request: Sequence,
    /// Changes from zero to the maximum index when the grant is revoked.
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
        // Poisoning can be ignored, because no operation leaves the table partly updated.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Revocable {
    fn drop(&mut self) {
        self.table.senders().remove(&self.request);
    }
}
