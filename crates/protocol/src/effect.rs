//! What a call that returned an error has changed: the vocabulary that all error types share.

use crate::access::Denial;
use crate::change::{ChangeRefused, TransferRefused};
use crate::client::ManageOutcome;

/// What a call has changed, although it returned an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// The call has changed nothing, and never will. It is safe to repeat.
    NotDone,
    /// The call may have taken effect, wholly or in part, or may still do so. Check before you repeat it.
    Unknown,
    /// The call has taken effect, but its result is missing. A repetition would take effect a second time.
    Done,
}

/// An error that tells *not done*, *unknown* and *done* apart. A conversion to another error type keeps the
/// effect.
///
/// Implement it in the crate that defines the error, with a `match` that names every variant. Then a new
/// variant does not compile until it has an effect.
///
/// ```
/// use atomix_protocol::change::TransferRefused;
/// use atomix_protocol::{Effect, HasEffect};
///
/// fn may_repeat(error: &impl HasEffect) -> bool {
///     error.effect() == Effect::NotDone
/// }
///
/// assert!(may_repeat(&TransferRefused::Pending));
/// assert!(!may_repeat(&TransferRefused::TimedOut));
/// ```
pub trait HasEffect {
    /// Returns what the call has changed.
    fn effect(&self) -> Effect;

    /// Returns whether the call certainly was not done, and never will be.
    fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether it is unknown if the call was done, or may yet be.
    fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

impl HasEffect for Denial {
    fn effect(&self) -> Effect {
        match self {
            Denial::Anonymous
            | Denial::UnknownToken
            | Denial::Forbidden
            | Denial::NotAMember
            | Denial::Limit(_) => Effect::NotDone,
        }
    }
}

impl HasEffect for ChangeRefused {
    fn effect(&self) -> Effect {
        match self {
            ChangeRefused::NotLeader { .. }
            | ChangeRefused::NotEstablished
            | ChangeRefused::Pending(_)
            | ChangeRefused::Changed(_)
            | ChangeRefused::HandingOver
            | ChangeRefused::Busy
            | ChangeRefused::Malformed
            | ChangeRefused::UnknownMember(_)
            | ChangeRefused::AlreadyMember(_)
            | ChangeRefused::AddressInUse(_)
            | ChangeRefused::NotALearner
            | ChangeRefused::NotCaughtUp { .. }
            | ChangeRefused::NoQuorum { .. }
            | ChangeRefused::Voters(_)
            | ChangeRefused::Members(_)
            | ChangeRefused::AddressTooLong(_) => Effect::NotDone,
        }
    }
}

impl HasEffect for TransferRefused {
    fn effect(&self) -> Effect {
        match self {
            TransferRefused::NotLeader { .. }
            | TransferRefused::NotATarget(_)
            | TransferRefused::Nobody
            | TransferRefused::Pending
            | TransferRefused::Changing => Effect::NotDone,
            TransferRefused::TimedOut => Effect::Unknown,
        }
    }
}

impl HasEffect for ManageOutcome {
    fn effect(&self) -> Effect {
        match self {
            ManageOutcome::Planned(_) => Effect::NotDone,
            ManageOutcome::Changed(_) | ManageOutcome::Transferred(_) => Effect::Done,
            ManageOutcome::ChangeRefused(refused) => refused.effect(),
            ManageOutcome::TransferRefused(refused) => refused.effect(),
            ManageOutcome::Unknown => Effect::Unknown,
        }
    }
}
