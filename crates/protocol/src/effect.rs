//! The common interface through which every error type reports whether the failed call changed anything.

use crate::access::Denial;
use crate::change::{ChangeRefused, TransferRefused};
use crate::client::ManageOutcome;

/// Whether a call that returned an error changed anything.
///
/// Use the effect to decide whether it is safe to retry the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// The call didn't change anything, and it can't take effect later. You can safely retry it.
    NotDone,
    /// The call may have taken effect, wholly or in part, or it may still do so. Retrying could apply it
    /// twice, so you should check what happened first.
    Unknown,
    /// The call took effect, but its result is missing. Retrying would apply it a second time.
    Done,
}

/// An error that can tell you whether the failed call took effect.
///
/// The [`Effect`] is *not done*, *unknown* or *done*. Converting an error to another error type preserves its
/// effect.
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
///
/// You should implement this trait in the crate that defines the error, using a `match` that lists every
/// variant. That way, the compiler makes you choose an effect whenever you add a variant.
pub trait HasEffect {
    /// Returns whether the failed call changed anything.
    fn effect(&self) -> Effect;

    /// Returns `true` if the call definitely didn't take effect and can't do so later, which makes it safe to
    /// retry.
    fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns `true` if the call may have taken effect, or may still do so.
    fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

/// Adds `is_not_done` and `is_unknown` to error types as inherent methods, so that callers don't have to
/// import [`HasEffect`].
#[doc(hidden)]
#[macro_export]
macro_rules! effect_methods {
    ($($error:ident $(<$parameter:ident>)?),*) => {$(
        impl$(<$parameter>)? $error$(<$parameter>)? {
            /// Returns `true` if the operation did not take effect and cannot take effect later, so that it
            /// is safe to retry.
            #[must_use]
            pub fn is_not_done(&self) -> bool {
                $crate::HasEffect::is_not_done(self)
            }

            /// Returns `true` if the outcome is unknown: the operation may have taken effect, or may still do
            /// so. Retrying could apply it twice.
            #[must_use]
            pub fn is_unknown(&self) -> bool {
                $crate::HasEffect::is_unknown(self)
            }
        }
    )*};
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
