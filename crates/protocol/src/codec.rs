//! The layout and encoding of frames.
//!
//! A *frame* is one message that a transport delivers. Its layout is
//! `kind u8 | group u32 LE | header length u32 LE | header | tail`. The header is encoded with postcard. The
//! tail holds opaque bytes, such as payloads, which the decoder slices instead of copying.
//!
//! The decoders are safe to call on untrusted input. They check lengths before they allocate, and they reject
//! leftover bytes, except in frames to which newer versions may append fields.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

pub use crate::frame::{Frame, is_call};
#[doc(hidden)]
pub use crate::frame_buffer::{FrameBuffer, Head};
pub use crate::parts::{put_part, take_part};

/// The reason why received or stored bytes couldn't be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input is shorter than its layout requires.
    #[error("the input is truncated")]
    Truncated,
    /// This version of Atomix doesn't know the given type of frame, entry or request.
    #[error("this version does not support kind {0}")]
    UnknownKind(u8),
    /// A header couldn't be decoded, or there are leftover bytes.
    #[error("the input is malformed")]
    Malformed,
    /// The frame belongs to another Raft group.
    #[error("unknown Raft group {0}")]
    UnknownGroup(u32),
}

static ZEROS: [u8; 4] = [0; 4];

/// Encodes a value with postcard.
///
/// # Panics
/// Panics if the value fails to serialize, which never happens for the types in this crate.
#[must_use]
pub fn to_bytes<T: Serialize + ?Sized>(value: &T) -> Bytes {
    // Most values are small. Encoding them on the stack first takes a single allocation of the exact length,
    // whereas a growing vector would need several.
    if let Ok(small) = postcard::to_slice(value, &mut [0; 1_024]) {
        // Responses such as `Ok(())`, `None` and `false` encode to a few zeros, and need no allocation.
        return match ZEROS.get(..small.len()) {
            Some(zeros) if small.iter().all(|byte| *byte == 0) => Bytes::from_static(zeros),
            _ => Bytes::copy_from_slice(small),
        };
    }
    Bytes::from(postcard::to_allocvec(value).expect("encoding into memory can't fail"))
}

/// Decodes a value that must take up all of `bytes`.
///
/// # Errors
/// Returns an error if the bytes aren't exactly one value of type `T`.
pub fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(DecodeError::Malformed),
    }
}

/// Decodes a value from the start of `bytes`, and returns it along with the remaining bytes, which aren't
/// copied.
///
/// # Errors
/// Returns an error if `bytes` doesn't start with a value of type `T`.
pub fn take_from_bytes<T: DeserializeOwned>(bytes: &Bytes) -> Result<(T, Bytes), DecodeError> {
    take_after_prefix(0, bytes)
}

/// Like [`take_from_bytes`], but ignores the first `skipped` bytes, which must exist.
#[doc(hidden)]
#[inline]
pub fn take_after_prefix<T: DeserializeOwned>(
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

/// Splits `bytes` into its first byte, which is the tag, and the rest.
///
/// # Errors
/// Returns an error if `bytes` is empty.
pub fn split_tag(bytes: &Bytes) -> Result<(u8, Bytes), DecodeError> {
    match bytes.first() {
        Some(tag) => Ok((*tag, bytes.slice(1..))),
        None => Err(DecodeError::Truncated),
    }
}
