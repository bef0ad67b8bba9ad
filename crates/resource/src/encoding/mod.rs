//! The encoding of users' keys and values. The bytes hold names and types, so that a program can change its
//! types.
//!
//! Handles and tools encode and decode. For servers, keys and values are opaque bytes.
//!
//! **What a program may change.** Serde's rules hold, as for JSON. Fields and variants are found by their
//! names, so they can be reordered, and new ones can be added anywhere. A field that is missing in the bytes
//! needs `#[serde(default)]` or the type `Option`. An integer can get another type. A value that does not fit
//! into the new type is an error with the reason. It is never read as something else.
//!
//! **Two forms.** Values are [MessagePack](https://github.com/msgpack/msgpack/blob/master/spec.md). Keys have
//! a form of their own: equal keys have equal bytes, and the bytes sort as the keys do. Of structs, the
//! fields count in the order in which the program declares them. Variants sort by name, those without content
//! first. A struct with another field, or with its fields in another order, is another key.
//!
//! **What is refused.** A value that its type could not read back as it was written
//! ([`encode_readable_value`]), such as a 128-bit integer in an untagged enum. More than 128 levels of lists
//! and maps. NaN in a key, because it is not equal to itself.
//!
//! ```
//! use atomix_resource::encoding::{decode_value, encode_value};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize)]
//! struct User { name: String, age: u32 }
//!
//! /// The same type in the program's next release.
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
pub(crate) mod stack;
#[cfg(test)]
mod tests;
mod token;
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

/// Encodes a value.
///
/// # Errors
/// If the value is nested too deeply, or its `Serialize` fails.
pub fn encode_value<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, EncodingError> {
    Encoder::UNLIMITED.value(value)
}

/// Encodes a value that programs will read as a `T`.
///
/// The value is decoded again before this returns. So what a `T` can't hold is refused when it is written,
/// not when it is needed.
///
/// Some attributes make a type give up a part of its values, and this is not noticed: a field that is
/// skipped, or has different names for writing and reading; a lossy `with`; an untagged variant that an
/// earlier one matches. A flattened `None` is read as `Some` if its type can be empty, because both are
/// written alike.
///
/// # Errors
/// If the value can't be written or read back, or if something else would be read than was written.
pub fn encode_readable_value<T, Q>(value: &Q) -> Result<Bytes, EncodingError>
where
    T: Serialize + DeserializeOwned,
    Q: Serialize + ?Sized,
{
    Encoder::UNLIMITED.readable_value::<T, Q>(value)
}

/// Decodes a value. All bytes must be used.
///
/// # Errors
/// If the bytes do not decode as a `T`.
pub fn decode_value<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    deserializer::decode::<value::Value, T>(bytes, token::DEPTH)
}

/// Encodes a key.
///
/// # Errors
/// If the key contains NaN or is nested too deeply, or its `Serialize` fails.
pub fn encode_key<T: Serialize + ?Sized>(key: &T) -> Result<Bytes, EncodingError> {
    Encoder::UNLIMITED.key(key)
}

/// Encodes a key that programs will read as a `T`, and that they find again.
///
/// # Errors
/// If the key can't be written or read back, or if two encodings of the key differ.
pub fn encode_readable_key<T, Q>(key: &Q) -> Result<Bytes, EncodingError>
where
    T: Serialize + DeserializeOwned,
    Q: Serialize + ?Sized,
{
    Encoder::UNLIMITED.readable_key::<T, Q>(key)
}

/// Decodes a key. All bytes must be used.
///
/// # Errors
/// If the bytes do not decode as a `T`.
pub fn decode_key<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    deserializer::decode::<key::Key, T>(bytes, token::DEPTH)
}

/// Decodes [postcard](https://docs.rs/postcard) that another program may have written. All bytes must be
/// used.
///
/// # Errors
/// If the bytes hold no `T`, or exceed [`NESTING`](crate::limits::NESTING) or
/// [`EMPTY_ITEMS`](crate::limits::EMPTY_ITEMS).
#[doc(hidden)]
pub fn decode_postcard<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    compact::decode(bytes, compact::Bounds::REPLY)
}
