//! Why a value has no bytes, or bytes have no value.

use std::fmt::Display;

use atomix_protocol::{Effect, HasEffect};
use serde::{de, ser};
use thiserror::Error;

/// The reason in words, such as "missing field `age`".
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct EncodingError(String, Effect);

pub(super) type Result<T> = std::result::Result<T, EncodingError>;

impl EncodingError {
    /// The reason.
    pub fn new(reason: impl Into<String>) -> Self {
        EncodingError(reason.into(), Effect::NotDone)
    }

    /// Sets the effect of the call that met this error. The default is *not done*. A write whose reply does not decode is *done*.
    #[must_use]
    pub fn with_effect(self, effect: Effect) -> Self {
        EncodingError(self.0, effect)
    }

    /// The reason why a value is refused that could be written.
    pub(super) fn on_reading_back(self) -> Self {
        EncodingError::new(format!("it could not be read back: {self}"))
    }
}

impl HasEffect for EncodingError {
    fn effect(&self) -> Effect {
        self.1
    }
}

impl ser::Error for EncodingError {
    fn custom<T: Display>(reason: T) -> Self {
        EncodingError::new(reason.to_string())
    }
}

impl de::Error for EncodingError {
    fn custom<T: Display>(reason: T) -> Self {
        EncodingError::new(reason.to_string())
    }
}
