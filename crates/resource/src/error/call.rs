//! The error type for calls that a resource can reject.

use std::fmt::{self, Display};

use atomix_protocol::text::brief;
use atomix_protocol::{Effect, HasEffect};

use super::ResourceError;

/// The error returned by a call that the resource can reject with its own error type, `E`.
///
/// ```
/// use atomix_resource::CallError;
///
/// /// The error with which the resource rejects a command.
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
    /// The resource rejected the operation with this error.
    Refused(E),
    /// The call failed without a reply from the resource, for example because the session ended.
    Resource(ResourceError),
}

/// Formats the error, truncating the resource's message if it is long.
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

    /// Returns a marker error that tells whether the call took effect.
    ///
    /// Code that has only a `dyn Error` can't downcast it without knowing `E`, so it reads the effect from
    /// here instead. This works even through a `Box` or an `Arc`. The effect isn't part of the `source`
    /// chain, because it would then be printed in every error report.
    fn cause(&self) -> Option<&dyn std::error::Error> {
        let effect = self.effect();
        Some(CAUSES.iter().find(|cause| cause.0 == effect)?)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the effect of the call is {0:?}")]
struct Cause(Effect);

static CAUSES: [Cause; 3] = [Cause(Effect::NotDone), Cause(Effect::Unknown), Cause(Effect::Done)];

/// Returns the effect of `error` if it is a [`CallError`], whatever its type parameter is. Returns `None` for
/// other errors.
#[doc(hidden)]
#[must_use]
pub fn effect_of_call_error(error: &dyn std::error::Error) -> Option<Effect> {
    #[expect(
        deprecated,
        reason = "error reporters print `source`, so this is the only stable method that can expose the effect"
    )]
    let found = error.cause()?;
    CAUSES.iter().find(|cause| std::ptr::addr_eq(*cause, found)).map(|cause| cause.0)
}

impl<E> From<ResourceError> for CallError<E> {
    fn from(error: ResourceError) -> Self {
        CallError::Resource(error)
    }
}

crate::effect_methods!(CallError<E>);

impl<E> HasEffect for CallError<E> {
    fn effect(&self) -> Effect {
        match self {
            CallError::Refused(_) => Effect::NotDone,
            CallError::Resource(error) => error.effect(),
        }
    }
}
