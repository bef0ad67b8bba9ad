//! The error type for encoding and decoding.

use std::fmt::{self, Display};

use atomix_protocol::text::brief;
use atomix_protocol::{Effect, HasEffect};
use serde::{de, ser};
use thiserror::Error;

use crate::wire::MAX_REASON_CHARS;

/// The error returned when a key or value can't be encoded or decoded.
///
/// The error displays as a description of the problem, such as "missing field `age`". Long descriptions are
/// [shortened](crate::text::brief).
// Never reword the errors that `Opaque` and the public encoding functions return. A custom resource can put
// their text in its state, a reply or a panic message, so old and new servers would diverge.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{reason}")]
pub struct EncodingError {
    reason: Box<str>,
    cause: Cause,
    effect: Effect,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The value or the input is invalid for its type.
    Content,
    /// The value is nested too deeply or has too many empty items.
    Shape,
    /// The value exceeds the size limit. Its encoding is at least this many bytes long.
    Length(u32),
}

pub(super) type Result<T> = std::result::Result<T, EncodingError>;

impl EncodingError {
    /// Creates an error with the given description.
    pub fn new(reason: impl Into<String>) -> Self {
        Self::caused(Cause::Content, reason.into())
    }

    /// Sets the effect that this error reports for the call that failed.
    ///
    /// The default effect is *not done*. Use *done* if a write succeeded but its response couldn't be
    /// decoded.
    #[must_use]
    pub fn with_effect(self, effect: Effect) -> Self {
        EncodingError { effect, ..self }
    }

    /// If the value was too large for an [`Encoder`](super::Encoder), returns a lower bound on its encoded
    /// size. Returns `None` for all other errors.
    #[must_use]
    #[doc(hidden)]
    pub fn exceeding_length(&self) -> Option<usize> {
        match self.cause {
            Cause::Length(length) => Some(length as usize),
            Cause::Content | Cause::Shape => None,
        }
    }

    fn caused(cause: Cause, reason: impl Display) -> Self {
        EncodingError { reason: brief(reason).into(), cause, effect: Effect::NotDone }
    }

    pub(super) fn beyond_limit(reason: impl Display) -> Self {
        Self::caused(Cause::Shape, reason)
    }

    pub(super) fn too_deep(levels: u32) -> Self {
        Self::beyond_limit(format_args!("lists and maps are more than {levels} levels deep"))
    }

    pub(super) fn too_deep_for_stack() -> Self {
        Self::beyond_limit("it is nested too deep for the stack")
    }

    pub(super) fn too_large(length: usize, max: usize) -> Self {
        let cause = Cause::Length(u32::try_from(length).unwrap_or(u32::MAX));
        Self::caused(cause, format_args!("it is too large: the limit is {max} bytes"))
    }

    /// Returns whether the error was caused by a limit, rather than by invalid content.
    pub(crate) fn is_beyond_limit(&self) -> bool {
        self.cause != Cause::Content
    }

    /// Rewords a decoding error for a value that was encoded successfully but failed the round-trip check.
    pub(super) fn on_reading_back(self) -> Self {
        Self::caused(self.cause, format_args!("it could not be read back: {self}"))
    }
}

impl HasEffect for EncodingError {
    fn effect(&self) -> Effect {
        self.effect
    }
}

impl fmt::Debug for EncodingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EncodingError").field(&self.reason).finish()
    }
}

impl ser::Error for EncodingError {
    /// Creates an error from a reason that serde reports.
    ///
    /// The reason can become part of a stopped resource's replicated state, so servers of all versions must
    /// keep the start of it unchanged.
    fn custom<T: Display>(reason: T) -> Self {
        let reason: String = reason.to_string().chars().take(MAX_REASON_CHARS).collect();
        EncodingError { reason: reason.into(), cause: Cause::Content, effect: Effect::NotDone }
    }
}

impl de::Error for EncodingError {
    fn custom<T: Display>(reason: T) -> Self {
        Self::caused(Cause::Content, reason)
    }
}
