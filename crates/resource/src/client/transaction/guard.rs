//! The guards that a transaction can require.

use crate::client::fencing::Fencing;
use crate::client::grant::hold::Hold;
use crate::wire::transaction::Condition;

/// A guard that a transaction can [require](super::Transaction::require_held): a permit, a read guard, or
/// anything with a fencing token.
pub trait Held {
    /// Returns what the servers check.
    fn proof(&self) -> Proof;
}

/// Identifies a grant for the servers.
#[derive(Clone, Debug)]
pub struct Proof(pub(super) Condition);

impl Proof {
    /// Identifies one of several grants that can have the same token, such as the permits of a semaphore.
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
