//! Reading and writing of length-prefixed byte strings, which make up the parts of a snapshot.

use bytes::{BufMut, Bytes, BytesMut};

use crate::codec::DecodeError;

/// Appends a length-prefixed part, which [`take_part`] reads.
pub fn put_part(out: &mut BytesMut, part: &[u8]) {
    out.put_u64_le(part.len() as u64);
    out.put_slice(part);
}

/// Removes a length-prefixed part from the start of `bytes` and returns it.
///
/// # Errors
/// Returns an error if `bytes` ends before the end of the part.
pub fn take_part(bytes: &mut Bytes) -> Result<Bytes, DecodeError> {
    let length = *bytes.first_chunk().ok_or(DecodeError::Truncated)?;
    let length = usize::try_from(u64::from_le_bytes(length)).map_err(|_| DecodeError::Truncated)?;
    let end = length.checked_add(8).filter(|end| *end <= bytes.len()).ok_or(DecodeError::Truncated)?;
    let part = bytes.slice(8..end);
    *bytes = bytes.slice(end..);
    Ok(part)
}
