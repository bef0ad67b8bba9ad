//! Lets a transaction require that a guard is still held when it commits.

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
pub struct Proof(pub(super) Condition);

impl Proof {
    /// Creates a `Proof` for a grant whose fencing token may not be unique, such as one of a semaphore's
    /// permits.
    #[must_use]
    pub fn of_shared(hold: &Hold) -> Self {
        Proof(Condition::Granted(hold.fencing_token(), hold.session().id(), hold.request()))
    }
}

impl<T: Fencing> Held for T {
    fn proof(&self) -> Proof {
        Proof(Condition::Held(self.fencing_token()))
    }
}
