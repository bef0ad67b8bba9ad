//! Encodes the messages in requests and responses.

use atomix_resource::Bytes;
use atomix_resource::encoding::Encoder;
use serde::Serialize;

use super::limits::MESSAGE_BYTES;
use crate::bus::error::BusError;

/// Encodes a request or a response. Fails as soon as the output exceeds `MESSAGE_BYTES`.
pub(super) fn encode(message: &(impl Serialize + ?Sized)) -> Result<Bytes, BusError> {
    Encoder::new(MESSAGE_BYTES).value(message).map_err(|error| match error.exceeding_length() {
        Some(length) => BusError::TooLarge(length),
        None => BusError::Unreadable(error.to_string()),
    })
}
