//! Size-limited encoding of the keys and values that a handle sends.

use std::any::type_name;
use std::collections::BTreeMap;

use atomix_session::NotDone;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::compact::{self, Bounds};
use super::error::{EncodingError, Result};
use super::token::DEPTH;
use super::{Any, decode_key, decode_value, key, serializer, value};
use crate::error::ResourceError;

/// Encodes keys and values up to a size limit.
///
/// The encoder stops as soon as it reaches the limit, so a huge value is rejected without being copied first.
/// [`Handle::encoder`](crate::Handle::encoder) returns an encoder with the limit that applies to a client's
/// commands.
///
/// ```
/// use atomix_resource::encoding::Encoder;
///
/// let encoder = Encoder::new(100);
/// assert_eq!(encoder.value("short")?.len(), 6);
/// assert!(encoder.value(&"long".repeat(100)).unwrap_err().exceeding_length().is_some());
/// # Ok::<(), atomix_resource::encoding::EncodingError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoder {
    pub(crate) max: usize,
}

impl Encoder {
    pub(crate) const UNLIMITED: Encoder = Encoder::new(usize::MAX);

    /// Creates an encoder that produces at most `max` bytes for each key or value.
    #[must_use]
    pub const fn new(max: usize) -> Self {
        Encoder { max }
    }

    /// Encodes a value in the same format as [`encode_value`](super::encode_value), within the size limit.
    ///
    /// # Errors
    /// Fails if the value is too large, if it is nested too deeply, or if its `Serialize` implementation
    /// fails.
    pub fn value<T: Serialize + ?Sized>(self, value: &T) -> Result<Bytes> {
        serializer::encode::<value::Value, T>(value, DEPTH, self.max)
    }

    /// Encodes a value within the size limit, and verifies that the result can be decoded as a `T`.
    ///
    /// # Errors
    /// Fails if the value is too large, and in the same cases as
    /// [`encode_readable_value`](super::encode_readable_value).
    #[doc(hidden)]
    pub fn readable_value<T, Q>(self, value: &Q) -> Result<Bytes>
    where
        T: Serialize + DeserializeOwned,
        Q: Serialize + ?Sized,
    {
        let bytes = self.value(value)?;
        if is_read_back_unchanged::<T, Q>() {
            return Ok(bytes);
        }
        let read: T = decode_value(&bytes).map_err(EncodingError::on_reading_back)?;
        let again = Self::UNLIMITED.value(&read)?;
        // The round trip is allowed to lose data, because a type may omit some on purpose, for example by
        // skipping a field. However, the round trip must not add data.
        if again != bytes
            && (again.len() > bytes.len() || has_more(&decode_value(&again)?, &decode_value(&bytes)?))
        {
            return Err(EncodingError::new("something else would be read back than was written"));
        }
        Ok(bytes)
    }

    /// Encodes a key in the same format as [`encode_key`](super::encode_key), within the size limit.
    ///
    /// # Errors
    /// Fails if the key is too large, contains NaN or is nested too deeply, or if its `Serialize`
    /// implementation fails.
    pub fn key<T: Serialize + ?Sized>(self, key: &T) -> Result<Bytes> {
        serializer::encode::<key::Key, T>(key, DEPTH, self.max)
    }

    /// Encodes a key within the size limit, and verifies that it survives a round trip. Decoding the key as a
    /// `T` and encoding it again must produce the same bytes.
    ///
    /// # Errors
    /// Fails if the key is too large, and in the same cases as
    /// [`encode_readable_key`](super::encode_readable_key).
    #[doc(hidden)]
    pub fn readable_key<T, Q>(self, key: &Q) -> Result<Bytes>
    where
        T: Serialize + DeserializeOwned,
        Q: Serialize + ?Sized,
    {
        let bytes = self.key(key)?;
        if is_read_back_unchanged::<T, Q>() {
            return Ok(bytes);
        }
        let read: T = decode_key(&bytes).map_err(EncodingError::on_reading_back)?;
        if Self::UNLIMITED.key(&read)? != bytes {
            return Err(EncodingError::new("the same key would be written differently the next time"));
        }
        Ok(bytes)
    }

    /// Encodes a value as [postcard](https://docs.rs/postcard), within the size limit. You can decode the
    /// result with [`decode_postcard`](super::decode_postcard).
    ///
    /// # Errors
    /// Fails if the value is too large, if it is nested too deeply, or if its `Serialize` implementation
    /// fails.
    pub fn postcard<T: Serialize + ?Sized>(self, value: &T) -> std::result::Result<Bytes, ResourceError> {
        compact::encode(&[], value, self.max, Bounds::REQUEST).map_err(EncodingError::of_operation)
    }
}

impl EncodingError {
    /// Converts this encoding error into a [`ResourceError`]. Use this method when a call was never sent
    /// because its key or value couldn't be encoded.
    ///
    /// A value that exceeded the size limit becomes [`NotDone::TooLarge`]. Any other error becomes
    /// [`ResourceError::Refused`].
    #[must_use]
    pub fn not_sent(self) -> ResourceError {
        match self.exceeding_length() {
            Some(_) => ResourceError::NotDone(NotDone::TooLarge),
            None => ResourceError::Refused(self),
        }
    }

    /// Like [`EncodingError::not_sent`], but for a whole operation. An error that wasn't caused by a limit
    /// becomes `ResourceError::Unencodable`.
    pub(crate) fn of_operation(self) -> ResourceError {
        if self.is_beyond_limit() { self.not_sent() } else { ResourceError::Unencodable }
    }
}

/// Returns whether encoding a `Q` and decoding it as a `T` is known to preserve the value. If so, the
/// round-trip check can be skipped.
///
/// This compares type names, because `TypeId` would require the types to be `'static`. An application's types
/// can't match by accident, since their names start with the name of their crate.
#[inline]
fn is_read_back_unchanged<T, Q: ?Sized>() -> bool {
    macro_rules! is_any {
        ($($read:ty: $($written:ty),+;)*) => {
            $((type_name::<T>() == type_name::<$read>() && ($(type_name::<Q>() == type_name::<$written>())||+)))||*
        };
    }
    is_any! {
        String: String, str;
        Vec<u8>: Vec<u8>, [u8];
        Bytes: Bytes;
        u32: u32;
        u64: u64;
        i32: i32;
        i64: i64;
        bool: bool;
        (): ();
    }
}

/// Returns whether `read` has an entry or element that `written` doesn't, or `written` has a duplicate key.
/// Map entries are matched by key, because a flattened hash map serializes in a different order each time.
fn has_more(read: &Any, written: &Any) -> bool {
    match (read, written) {
        (Any::Some(read), Any::Some(written)) => has_more(read, written),
        (Any::List(read), Any::List(written)) => {
            read.len() > written.len()
                || read.iter().zip(written).any(|(read, written)| has_more(read, written))
        }
        (Any::Map(read), Any::Map(entries)) => {
            let written: BTreeMap<_, _> =
                entries.iter().map(|(key, value)| (Encoder::UNLIMITED.value(key).ok(), value)).collect();
            // Two flattened maps can write the same key with different values, and only one of them can be
            // read back.
            let is_repeated = written.len() < entries.len();
            is_repeated
                || read.iter().any(|(key, value)| {
                    written
                        .get(&Encoder::UNLIMITED.value(key).ok())
                        .is_none_or(|written| has_more(value, written))
                })
        }
        _ => false,
    }
}
