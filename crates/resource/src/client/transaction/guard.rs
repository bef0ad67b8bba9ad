//! Lets a transaction require that a guard is still held when it commits.

use atomix_protocol::ClusterId;

use crate::client::fencing::Fencing;
use crate::client::grant::hold::Hold;
use crate::wire::transaction::Condition;

/// A guard that a transaction can [require](super::Transaction::require_held) to still be held when it
/// commits.
///
/// This trait is implemented for permits, read guards and everything that has a fencing token.
pub trait Held {
    /// Returns the data that the servers use to check that the guard is still held.
    fn proof(&self) -> Proof;
}

/// Identifies a lock, permit or other grant so that the servers can check that it is still held.
#[derive(Clone, Debug)]
pub struct Proof(pub(super) RequiredGuard);

#[derive(Clone, Debug)]
pub(super) struct RequiredGuard {
    pub(super) condition: Condition,
    pub(super) issuing_cluster: Option<ClusterId>,
}

impl Proof {
    /// Creates a `Proof` for a grant whose fencing token may not be unique, such as one of a semaphore's
    /// permits.
    #[must_use]
    pub fn of_shared(hold: &Hold) -> Self {
        let condition = Condition::Granted(hold.fencing_token(), hold.session().id(), hold.request());
        Proof(RequiredGuard { condition, issuing_cluster: hold.issuing_cluster() })
    }
}

impl<T: Fencing> Held for T {
    fn proof(&self) -> Proof {
        let condition = Condition::Held(self.fencing_token());
        Proof(RequiredGuard { condition, issuing_cluster: self.issuing_cluster() })
    }
}
