//! The error type for encoding and decoding.

use std::cell::Cell;
use std::fmt::{self, Display};

use atomix_protocol::text::brief;
use atomix_protocol::{Effect, HasEffect};
use serde::de::value::Error as PlainError;
use serde::de::{Expected, Unexpected};
use serde::{de, ser};

use crate::wire::MAX_REASON_CHARS;

/// An error names the innermost fields around the problem, until their names have this many bytes.
const FIELD_BYTES: usize = 200;

/// The beginnings of serde's own messages that it passes to `custom`, and that only name a type.
const TYPE_MESSAGES: [&str; 2] = ["data did not match any variant of untagged enum ", "no variant of enum "];

/// The error returned when a key or value can't be encoded or decoded.
///
/// The error displays as a description of the problem, such as "missing field `age`". Long descriptions are
/// [shortened](crate::text::brief).
///
/// Errors end up in logs, so the description names fields and types, but leaves out the data. Use
/// [`details`](Self::details) if you need the data. The exception is an error that occurs in a custom
/// resource's own code on the servers, whose description includes the details.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodingError {
    text: Box<Text>,
    cause: Cause,
    effect: Effect,
}

#[derive(Clone, Default, PartialEq, Eq)]
struct Text {
    reason: String,
    /// The struct fields that lead to the problem, such as `address.city`. It never contains a map's key.
    field: String,
    details: Option<String>,
}

/// Determines how the decoding errors of the current thread are worded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wording {
    /// The description leaves out the data.
    Private,
    /// The description quotes the data, and has no field. Never change this wording. A custom resource can
    /// put the text in its state, a reply or a panic message, so old and new servers would diverge.
    Replicated,
}

thread_local! {
    static WORDING: Cell<Wording> = const { Cell::new(Wording::Private) };
}

impl Wording {
    /// Uses this wording until the returned guard is dropped.
    pub(super) fn select(self) -> impl Drop {
        struct Previous(Wording);

        impl Drop for Previous {
            fn drop(&mut self) {
                WORDING.set(self.0);
            }
        }

        Previous(WORDING.replace(self))
    }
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

    /// Returns the part of the description that was left out because it may quote the data, if there is one.
    ///
    /// An example is the message of an error that your own `Deserialize` implementation returned.
    ///
    /// ```
    /// use atomix_resource::encoding::{decode_value, encode_value};
    ///
    /// let error = decode_value::<u32>(&encode_value("secret")?).unwrap_err();
    /// assert_eq!(error.to_string(), "invalid type: string, expected u32");
    /// assert_eq!(error.details(), Some(r#"invalid type: string "secret", expected u32"#));
    /// # Ok::<(), atomix_resource::encoding::EncodingError>(())
    /// ```
    #[must_use]
    pub fn details(&self) -> Option<&str> {
        self.text.details.as_deref()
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
        Self::with_reason(cause, brief(reason))
    }

    fn with_reason(cause: Cause, reason: String) -> Self {
        EncodingError { text: Box::new(Text { reason, ..Text::default() }), cause, effect: Effect::NotDone }
    }

    /// Creates an error that has two descriptions. Only `details` may quote the data.
    pub(super) fn about_data(reason: impl Display, details: impl Display) -> Self {
        if WORDING.get() == Wording::Replicated {
            return Self::caused(Cause::Content, details);
        }
        let mut error = Self::caused(Cause::Content, reason);
        error.text.details = Some(brief(details));
        error
    }

    /// Records that the problem is inside the struct field `name`.
    pub(super) fn in_field(mut self, name: &'static str) -> Self {
        let field = &mut self.text.field;
        if self.cause == Cause::Content && WORDING.get() == Wording::Private && field.len() < FIELD_BYTES {
            *field = if field.is_empty() { name.into() } else { format!("{name}.{field}") };
        }
        self
    }

    fn unexpected(problem: &str, found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let kind: &dyn Display = match found {
            Unexpected::Bool(_) => &"boolean",
            Unexpected::Unsigned(_) | Unexpected::Signed(_) => &"integer",
            Unexpected::Float(_) => &"floating point",
            Unexpected::Char(_) => &"character",
            Unexpected::Str(_) => &"string",
            Unexpected::Other(_) => &"something else",
            _ => &found,
        };
        Self::about_data(
            format_args!("{problem}: {kind}, expected {expected}"),
            format_args!("{problem}: {found}, expected {expected}"),
        )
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
        let mut error = Self::caused(self.cause, format_args!("it could not be read back: {self}"));
        error.text.details = self.text.details;
        error
    }
}

impl HasEffect for EncodingError {
    fn effect(&self) -> Effect {
        self.effect
    }
}

impl std::error::Error for EncodingError {}

impl Display for EncodingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.text {
            Text { reason, field, .. } if field.is_empty() => f.write_str(reason),
            Text { reason, field, .. } => write!(f, "in the field `{field}`: {reason}"),
        }
    }
}

impl fmt::Debug for EncodingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EncodingError").field(&self.to_string()).finish()
    }
}

impl ser::Error for EncodingError {
    /// Creates an error from a reason that serde reports.
    ///
    /// The reason can become part of a stopped resource's replicated state, so servers of all versions must
    /// keep the start of it unchanged.
    fn custom<T: Display>(reason: T) -> Self {
        Self::with_reason(Cause::Content, reason.to_string().chars().take(MAX_REASON_CHARS).collect())
    }
}

impl de::Error for EncodingError {
    fn custom<T: Display>(reason: T) -> Self {
        let reason = reason.to_string();
        if TYPE_MESSAGES.iter().any(|start| reason.starts_with(start)) {
            return Self::new(reason);
        }
        // We can't tell what the message of an application or a library contains.
        Self::about_data("the type's `Deserialize` implementation rejected the value", reason)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::unexpected("invalid type", found, expected)
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::unexpected("invalid value", found, expected)
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        Self::about_data(
            format_args!("unknown variant, expected one of `{}`", expected.join("`, `")),
            PlainError::unknown_variant(variant, expected),
        )
    }

    // The remaining messages contain no values. By default, they would go through `custom`.

    fn invalid_length(length: usize, expected: &dyn Expected) -> Self {
        Self::caused(Cause::Content, PlainError::invalid_length(length, expected))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        Self::caused(Cause::Content, PlainError::unknown_field(field, expected))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::caused(Cause::Content, PlainError::missing_field(field))
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::caused(Cause::Content, PlainError::duplicate_field(field))
    }
}
