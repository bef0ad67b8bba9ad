//! Tracks revocations for resources that revoke grants individually.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::{Index, Sequence};
use tokio::sync::watch;

/// The value of [`Revocable::revoked`] once an operator has revoked just that grant.
pub(super) const BY_OPERATOR: Index = Index(u64::MAX);
/// The value of [`Revocable::revoked`] once the resource has withdrawn just that grant.
pub(super) const BY_RESOURCE: Index = Index(u64::MAX - 1);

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
    /// The grant is revoked once this reaches its entry number.
    pub(super) revoked: watch::Receiver<Index>,
}

impl Revocations {
    pub(super) fn add(self: &Arc<Self>, request: Sequence) -> Revocable {
        let (sender, revoked) = watch::channel(Index::ZERO);
        self.senders().insert(request, sender);
        Revocable { table: self.clone(), request, revoked }
    }

    /// Revokes the grant of one request. `cause` is [`BY_OPERATOR`] or [`BY_RESOURCE`].
    pub(super) fn revoke(&self, request: Sequence, cause: Index) {
        if let Some(sender) = self.senders().get(&request) {
            sender.send_modify(|revoked| *revoked = cause.max(*revoked));
        }
    }

    /// Revokes all grants that were issued at or before the entry number `through`.
    pub(super) fn revoke_through(&self, through: Index) {
        for sender in self.senders().values() {
            sender.send_modify(|revoked| *revoked = through.max(*revoked));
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
