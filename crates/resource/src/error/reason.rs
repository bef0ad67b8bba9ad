//! A message that keeps the error that it came from.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::ops::Deref;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use super::ResourceError;
use super::call::CallError;
use super::shortage::Exhausted;
use crate::wire::fencing::FenceRefusal;

/// Says why a call failed, and keeps the original error if there was one.
///
/// You can print, search and compare a `Reason` like a string. To decide what to do about it, get the
/// original error with [`downcast_ref`](Reason::downcast_ref), because messages can change between releases.
/// Two reasons are equal if their messages are.
///
/// ```
/// use atomix_resource::{CallError, ResourceError};
///
/// let error = ResourceError::with_effect_of(&CallError::Refused(404));
/// let ResourceError::Declined(reason) = error else { unreachable!() };
/// assert_eq!(reason, "refused: 404");
/// assert_eq!(reason.downcast_ref::<i32>(), Some(&404));
/// ```
#[derive(Clone)]
pub struct Reason {
    message: String,
    /// An error that has the same effect as the one that holds this reason. Nothing here changes it, so
    /// errors can remain `UnwindSafe`.
    original: Option<Arc<AssertUnwindSafe<Box<dyn Any + Send + Sync>>>>,
    exhausted: Option<Exhausted>,
    is_fenced: bool,
}

impl Reason {
    /// Returns the message.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.message
    }

    /// Returns the original error if it has the type `T`.
    ///
    /// If the original error is a [`CallError::Refused`], `T` can also be the type of the error inside it.
    #[must_use]
    pub fn downcast_ref<T: 'static>(&self) -> Option<&T> {
        let original: &dyn Any = &*self.original.as_ref()?.0;
        match original.downcast_ref() {
            Some(CallError::Refused(error)) => Some(error),
            _ => original.downcast_ref(),
        }
    }

    /// Creates a reason that keeps `error`, which `message` describes.
    #[doc(hidden)]
    #[must_use]
    pub fn keeping(message: String, error: impl Error + Send + Sync + 'static) -> Self {
        let erased: &(dyn Error + 'static) = &error;
        let is_fenced =
            erased.is::<FenceRefusal>() || erased.downcast_ref().is_some_and(ResourceError::is_fenced);
        Reason { exhausted: Exhausted::of(erased), is_fenced, ..Reason::with_original(message, error) }
    }

    /// Creates a reason that keeps the error with which a resource rejected a command, as a
    /// [`CallError::Refused`]. That error doesn't have to implement `Error`, and never counts as a full queue,
    /// disk or quota.
    #[doc(hidden)]
    #[must_use]
    pub fn rejection<E: Send + Sync + 'static>(message: String, error: E) -> Self {
        let is_fenced = <dyn Any>::is::<FenceRefusal>(&error);
        Reason { is_fenced, ..Reason::with_original(message, CallError::Refused(error)) }
    }

    /// Creates the reason for a call that may have taken effect, although one of its steps failed with `step`.
    ///
    /// `downcast_ref` doesn't return that error, because it would tell the caller that nothing was changed.
    #[doc(hidden)]
    #[must_use]
    pub fn interrupted(message: String, step: &ResourceError) -> Self {
        Reason { exhausted: Exhausted::of(step), is_fenced: step.is_fenced(), ..message.into() }
    }

    fn with_original(message: String, original: impl Any + Send + Sync) -> Self {
        Reason { original: Some(Arc::new(AssertUnwindSafe(Box::new(original)))), ..message.into() }
    }

    /// Replaces the message with one that explains why waiting for free space won't help.
    pub(crate) fn make_permanent(&mut self, message: String) {
        self.message = message;
        self.exhausted = None;
    }

    /// Returns the full queue, disk or quota that caused the failure, if any.
    ///
    /// Errors use this as their `source`. They don't use the original error, because error reports would then
    /// print every message twice.
    #[doc(hidden)]
    #[must_use]
    pub fn shortage(&self) -> Option<&'static (dyn Error + 'static)> {
        self.exhausted.map(Exhausted::as_source)
    }

    /// Returns whether a [`FenceRefusal`] caused the failure.
    #[doc(hidden)]
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.is_fenced
    }
}

impl From<String> for Reason {
    fn from(message: String) -> Self {
        Reason { message, original: None, exhausted: None, is_fenced: false }
    }
}

impl From<&str> for Reason {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl From<Reason> for String {
    fn from(reason: Reason) -> Self {
        reason.message
    }
}

impl Deref for Reason {
    type Target = str;

    fn deref(&self) -> &str {
        &self.message
    }
}

impl AsRef<str> for Reason {
    fn as_ref(&self) -> &str {
        &self.message
    }
}

impl<T: AsRef<str> + ?Sized> PartialEq<T> for Reason {
    fn eq(&self, other: &T) -> bool {
        self.message == other.as_ref()
    }
}

impl Eq for Reason {}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.message, f)
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.message, f)
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use atomix_session::NotDone;

    use super::*;
    use crate::encoding::EncodingError;
    use crate::is_shortage;

    fn errors_with_a_cause() -> [ResourceError; 3] {
        [
            ResourceError::Fenced(FenceRefusal::NoSuchLock),
            ResourceError::NotDone(NotDone::Full),
            ResourceError::NotDone(NotDone::OverQuota),
        ]
    }

    #[test]
    fn a_cause_survives_every_conversion() {
        for error in errors_with_a_cause() {
            let cause = (error.is_fenced(), Exhausted::of(&error));
            assert_ne!(cause, (false, None));
            let partly = ResourceError::PartlyDone(Reason::interrupted("3 keys were removed".into(), &error));
            let converted = [&error, &partly].map(ResourceError::with_effect_of);
            for form in [error.sent_again(), partly].into_iter().chain(converted) {
                assert_eq!((form.is_fenced(), Exhausted::of(&form)), cause, "{form}");
            }
        }
    }

    #[test]
    fn a_message_has_no_cause_and_is_shown_unchanged() {
        for text in errors_with_a_cause().map(|error| error.to_string()) {
            let errors = [
                ResourceError::with_effect_of(&CallError::Refused(text.clone())),
                ResourceError::with_effect_of(&EncodingError::new(&text)),
                ResourceError::Declined(text.as_str().into()),
                ResourceError::PartlyDone(text.as_str().into()),
            ];
            for error in errors {
                assert!(!error.is_fenced() && !is_shortage(&error), "{error}");
                assert!(error.to_string().ends_with(&text), "{error}");
            }
        }
    }

    #[test]
    fn a_reason_can_be_used_like_a_string() {
        fn check<T: Clone + Eq + Send + Sync + UnwindSafe + RefUnwindSafe>(_: &T) {}
        let reason = Reason::rejection("sold out".into(), 7_u8);
        check(&reason);
        assert!(reason.contains("sold") && reason == "sold out");
        assert_eq!(reason, Reason::from("sold out"));
        assert_eq!(format!("{reason:>9} {reason:?}"), r#" sold out "sold out""#);
        assert_eq!((reason.downcast_ref::<u8>(), reason.downcast_ref::<u16>()), (Some(&7), None));
    }
}
