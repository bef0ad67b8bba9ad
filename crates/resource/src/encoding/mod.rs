//! The encoding that Atomix uses for your application's keys and values.
//!
//! The encoded bytes include field names and types, so that you can change your types after you have stored
//! data. Handles and tools do the encoding and decoding. The servers treat keys and values as opaque bytes.
//!
//! # Values and keys
//!
//! Values are encoded as [MessagePack](https://github.com/msgpack/msgpack/blob/master/spec.md). Keys use a
//! separate format, in which equal keys have equal bytes and the bytes sort in the same order as the keys.
//!
//! A struct key is sorted by its fields, in the order in which you declare them. If you add a field to a
//! struct key or reorder its fields, it becomes a different key. Enum variants are sorted by name, and
//! variants without data come first.
//!
//! # What can't be encoded
//!
//! - A value that its own type couldn't decode again, such as a 128-bit integer in an untagged enum. See
//!   [`encode_readable_value`].
//! - A value with more than 128 levels of nested lists and maps.
//! - A key that contains NaN, because NaN isn't equal to itself.
//!
//! # Changing your types
//!
//! Serde's usual rules apply to values, just as they do with JSON:
//!
//! - Fields and variants are identified by name, so you can reorder them and add new ones anywhere.
//! - A field that is missing from older data must be an `Option` or have `#[serde(default)]`.
//! - You can change the type of an integer.
//! - Decoding ignores fields that the type doesn't have. The `update` methods of maps and values preserve
//!   those fields, and so does a transaction that writes back a value that it read.
//!
//! If a stored value doesn't fit the new type, decoding fails with an error that says why. The value is never
//! misread as something else.
//!
//! ```
//! use atomix_resource::encoding::{decode_value, encode_value};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize)]
//! struct User { name: String, age: u32 }
//!
//! /// The same type in the next version of the application.
//! #[derive(Deserialize)]
//! struct LaterUser { age: u64, name: String, email: Option<String> }
//!
//! let bytes = encode_value(&User { name: "Ada".into(), age: 36 })?;
//! let user: LaterUser = decode_value(&bytes)?;
//! assert_eq!((user.age, user.name, user.email), (36, "Ada".into(), None));
//! # Ok::<(), atomix_resource::encoding::EncodingError>(())
//! ```

mod any;
mod choice;
pub(crate) mod compact;
mod deserializer;
mod encoder;
mod error;
mod key;
mod losses;
pub(crate) mod opaque;
pub(crate) mod outline;
mod scratch;
mod serializer;
mod shape;
pub(crate) mod stack;
#[cfg(test)]
mod tests;
mod token;
mod unknown_fields;
mod value;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::any::Any;
pub use self::choice::Encoding;
pub(crate) use self::choice::{Codec, decode_self_describing_request, exceeds_limits};
pub use self::encoder::Encoder;
pub use self::error::EncodingError;
pub(crate) use self::losses::{
    decode_all, encode_state, encode_state_within, first_difference, without_unknown_fields,
};
#[doc(hidden)]
pub use self::unknown_fields::Original;

/// Encodes a value as [MessagePack](https://github.com/msgpack/msgpack/blob/master/spec.md).
///
/// # Errors
/// Fails if the value is nested too deeply, or if its `Serialize` implementation fails.
pub fn encode_value<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, EncodingError> {
    Encoder::UNLIMITED.value(value)
}

/// Encodes a value, and verifies that the result can be decoded as a `T`.
///
/// This check reports a value that `T` can't represent when you write it, instead of later when someone tries
/// to read it.
///
/// The check doesn't notice when a serde attribute causes the type itself to lose information, as in these
/// cases:
///
/// - A field is skipped, or has different names for serializing and deserializing.
/// - A `with` conversion is lossy.
/// - An untagged enum variant also matches an earlier variant.
/// - A flattened `None` is decoded as `Some`, because the inner type can be empty and both are encoded the
///   same way.
///
/// # Errors
/// Fails if the value can't be encoded, if it can't be decoded as a `T`, or if decoding it produces a
/// different value.
pub fn encode_readable_value<T, Q>(value: &Q) -> Result<Bytes, EncodingError>
where
    T: Serialize + DeserializeOwned,
    Q: Serialize + ?Sized,
{
    Encoder::UNLIMITED.readable_value::<T, Q>(value)
}

/// Decodes a value that [`encode_value`] encoded.
///
/// # Errors
/// Fails if the bytes aren't a valid `T`, or if any bytes are left over.
pub fn decode_value<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    deserializer::decode::<value::Value, T>(bytes, token::DEPTH)
}

/// Encodes a key, in a format whose bytes sort in the same order as the keys.
///
/// # Errors
/// Fails if the key contains NaN, if it is nested too deeply, or if its `Serialize` implementation fails.
pub fn encode_key<T: Serialize + ?Sized>(key: &T) -> Result<Bytes, EncodingError> {
    Encoder::UNLIMITED.key(key)
}

/// Encodes a key, and verifies that it survives a round trip. Decoding the key as a `T` and encoding it again
/// must produce the same bytes.
///
/// This check ensures that an application that reads the key can use it to find the same entry again.
///
/// # Errors
/// Fails if the key can't be encoded, if it can't be decoded as a `T`, or if encoding it again produces
/// different bytes.
pub fn encode_readable_key<T, Q>(key: &Q) -> Result<Bytes, EncodingError>
where
    T: Serialize + DeserializeOwned,
    Q: Serialize + ?Sized,
{
    Encoder::UNLIMITED.readable_key::<T, Q>(key)
}

/// Decodes a key that [`encode_key`] encoded.
///
/// # Errors
/// Fails if the bytes aren't a valid `T`, or if any bytes are left over.
pub fn decode_key<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    deserializer::decode::<key::Key, T>(bytes, token::DEPTH)
}

/// Decodes [postcard](https://docs.rs/postcard) data that another application may have written.
///
/// # Errors
/// Fails if the bytes aren't a valid `T`, if any bytes are left over, or if the data exceeds the
/// [`NESTING`](crate::limits::NESTING) or [`EMPTY_ITEMS`](crate::limits::EMPTY_ITEMS) limit.
#[doc(hidden)]
pub fn decode_postcard<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    compact::decode(bytes, compact::Bounds::REPLY)
}
