//! Why a value has no bytes, or bytes have no value.

use std::fmt::Display;

use serde::{de, ser};
use thiserror::Error;

/// The reason in words, such as "missing field `age`".
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct EncodingError(String);

pub(super) type Result<T> = std::result::Result<T, EncodingError>;

impl EncodingError {
    /// The reason.
    pub fn new(reason: impl Into<String>) -> Self {
        EncodingError(reason.into())
    }

    /// The reason why a value is refused that could be written.
    pub(super) fn on_reading_back(self) -> Self {
        EncodingError(format!("it could not be read back: {self}"))
    }
}

impl ser::Error for EncodingError {
    fn custom<T: Display>(reason: T) -> Self {
        EncodingError(reason.to_string())
    }
}

impl de::Error for EncodingError {
    fn custom<T: Display>(reason: T) -> Self {
        EncodingError(reason.to_string())
    }
}
