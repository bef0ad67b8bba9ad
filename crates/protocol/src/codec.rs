//! Frame layout and encoding.
//!
//! A frame is the unit that a transport delivers: `kind u8 | group u32 LE | header length u32 LE | header |
//! tail`. The header is encoded by postcard. The tail holds opaque bytes, such as payloads, and is never
//! copied when a frame is decoded.
//!
//! Decoders accept any input: they check lengths before they allocate, and reject left-over bytes.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

pub(crate) use crate::frame::{FIXED, frame, later_frame};
pub use crate::frame::{Frame, is_call};
#[doc(hidden)]
pub use crate::frame_buffer::{FrameBuffer, Head};
pub use crate::parts::{put_part, take_part};

/// Why bytes from outside were rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input is shorter than its layout requires.
    #[error("the input is truncated")]
    Truncated,
    /// This version does not know the kind.
    #[error("this version does not know kind {0}")]
    UnknownKind(u8),
    /// A header does not decode, or bytes are left over.
    #[error("the input is malformed")]
    Malformed,
    /// The frame belongs to another Raft group.
    #[error("unknown Raft group {0}")]
    UnknownGroup(u32),
}

static ZEROS: [u8; 4] = [0; 4];

/// Encodes a value by postcard.
///
/// # Panics
/// Never for the types of this crate: encoding into memory can't fail.
#[must_use]
pub fn to_bytes<T: Serialize + ?Sized>(value: &T) -> Bytes {
    // Most values are small. They get one allocation of their exact length, where a growing vector needs
    // several.
    if let Ok(small) = postcard::to_slice(value, &mut [0; 1_024]) {
        // Replies such as `Ok(())`, `None` and `false` need no allocation.
        return match ZEROS.get(..small.len()) {
            Some(zeros) if small.iter().all(|byte| *byte == 0) => Bytes::from_static(zeros),
            _ => Bytes::copy_from_slice(small),
        };
    }
    Bytes::from(postcard::to_allocvec(value).expect("encoding into memory can't fail"))
}

/// Decodes a value that must fill `bytes`.
///
/// # Errors
/// If the bytes are not exactly one such value.
pub fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(DecodeError::Malformed),
    }
}

/// Decodes a value from the front and returns it with the remaining bytes, which share `bytes`.
///
/// # Errors
/// If `bytes` does not begin with such a value.
pub fn take_from_bytes<T: DeserializeOwned>(bytes: &Bytes) -> Result<(T, Bytes), DecodeError> {
    take_after_prefix(0, bytes)
}

/// As [`take_from_bytes`], but skips the first bytes.
#[inline]
pub(crate) fn take_after_prefix<T: DeserializeOwned>(
    skipped: usize,
    bytes: &Bytes,
) -> Result<(T, Bytes), DecodeError> {
    let (value, rest) = postcard::take_from_bytes(&bytes[skipped..]).map_err(|_| DecodeError::Malformed)?;
    let used = bytes.len() - rest.len();
    Ok((value, bytes.slice(used..)))
}

/// Encodes `tag | header | tail` into one buffer.
#[must_use]
pub fn tagged<T: Serialize + ?Sized>(tag: u8, header: &T, tail: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(64 + tail.len());
    out.push(tag);
    let mut out = postcard::to_extend(header, out).expect("encoding into memory can't fail");
    out.extend_from_slice(tail);
    Bytes::from(out)
}

/// Splits the tag from the bytes after it.
///
/// # Errors
/// If `bytes` is empty.
pub fn split_tag(bytes: &Bytes) -> Result<(u8, Bytes), DecodeError> {
    match bytes.first() {
        Some(tag) => Ok((*tag, bytes.slice(1..))),
        None => Err(DecodeError::Truncated),
    }
}
