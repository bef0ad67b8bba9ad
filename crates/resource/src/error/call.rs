//! The error of a call that a resource can refuse.

use std::fmt::{self, Display};

use atomix_protocol::text::brief;
use atomix_protocol::{Effect, HasEffect};

use crate::error::ResourceError;

/// Why a call that the resource can refuse has no result.
///
/// ```
/// use atomix_resource::CallError;
///
/// /// The resource's own refusal.
/// #[derive(Debug, PartialEq)]
/// struct SoldOut;
///
/// fn describe(error: &CallError<SoldOut>) -> &'static str {
///     match error {
///         CallError::Refused(SoldOut) => "sold out",
///         error if error.is_unknown() => "it may have been done",
///         _ => "not done",
///     }
/// }
///
/// assert_eq!(describe(&CallError::Refused(SoldOut)), "sold out");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallError<E> {
    /// The resource has refused the operation.
    Refused(E),
    /// There is no reply.
    Resource(ResourceError),
}

/// A long refusal is shortened.
impl<E: Display> Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::Refused(refusal) => write!(f, "refused: {}", brief(refusal)),
            CallError::Resource(error) => error.fmt(f),
        }
    }
}

impl<E: fmt::Debug + Display> std::error::Error for CallError<E> {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            CallError::Refused(_) => None,
            CallError::Resource(error) => error.source(),
        }
    }

    /// Code that has only a `dyn Error` can't name `E` for a downcast, so it finds the effect here, also behind a
    /// `Box` or an `Arc`. As a further `source`, the effect would appear in each report.
    fn cause(&self) -> Option<&dyn std::error::Error> {
        let effect = self.effect();
        Some(CAUSES.iter().find(|cause| cause.0 == effect)?)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the effect of the call is {0:?}")]
struct Cause(Effect);

static CAUSES: [Cause; 3] = [Cause(Effect::NotDone), Cause(Effect::Unknown), Cause(Effect::Done)];

/// Returns the effect of an error that is a [`CallError`] with any type of refusal.
#[doc(hidden)]
#[must_use]
pub fn effect_of_call_error(error: &dyn std::error::Error) -> Option<Effect> {
    #[expect(deprecated, reason = "reports print `source`, and no other stable method can carry the effect")]
    let found = error.cause()?;
    CAUSES.iter().find(|cause| std::ptr::addr_eq(*cause, found)).map(|cause| cause.0)
}

impl<E> From<ResourceError> for CallError<E> {
    fn from(error: ResourceError) -> Self {
        CallError::Resource(error)
    }
}

impl<E> CallError<E> {
    /// Returns whether the operation certainly was not done, and never will be. That is so after a refusal
    /// too.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether it is unknown if the operation was done, or may yet be.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

impl<E> HasEffect for CallError<E> {
    fn effect(&self) -> Effect {
        match self {
            CallError::Refused(_) => Effect::NotDone,
            CallError::Resource(error) => error.effect(),
        }
    }
}
