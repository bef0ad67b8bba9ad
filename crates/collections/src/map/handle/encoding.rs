//! Encoding of the keys and values of maps. Servers store them as opaque bytes.

use atomix_resource::ResourceError;
use atomix_resource::encoding::{Any, Encoder, EncodingError, decode_key, decode_postcard, decode_value};
use atomix_resource::limits;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The encoding of a map. It depends on the map's kind, and never changes. The encoder has the client's
/// limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// The bytes hold names and types.
    SelfDescribing(Encoder),
    /// The encoding of the first release. Its bytes hold neither names nor types. If a program changes its
    /// types, it can read wrong values from them.
    Postcard(Encoder),
}

impl Encoding {
    /// Encodes a key for a lookup or a removal.
    pub(crate) fn key<Q: Serialize + ?Sized>(self, key: &Q) -> Result<Bytes, ResourceError> {
        match self {
            Encoding::SelfDescribing(encoder) => encoder.key(key).map_err(EncodingError::not_sent),
            Encoding::Postcard(encoder) => encoder.postcard(key),
        }
    }

    /// Encodes a key that will be written. Fails if the key could not be read back as a `K`.
    pub(crate) fn new_key<K, Q>(self, key: &Q) -> Result<Bytes, ResourceError>
    where
        K: Serialize + DeserializeOwned,
        Q: Serialize + ?Sized,
    {
        match self {
            Encoding::SelfDescribing(encoder) => {
                encoder.readable_key::<K, Q>(key).map_err(EncodingError::not_sent)
            }
            Encoding::Postcard(encoder) => readable_postcard::<K, Q>(encoder, key),
        }
    }

    /// Encodes a value. Fails if the value could not be read back as a `V`.
    pub(crate) fn value<V, W>(self, value: &W) -> Result<Bytes, ResourceError>
    where
        V: Serialize + DeserializeOwned,
        W: Serialize + ?Sized,
    {
        match self {
            Encoding::SelfDescribing(encoder) => {
                encoder.readable_value::<V, W>(value).map_err(EncodingError::not_sent)
            }
            Encoding::Postcard(encoder) => readable_postcard::<V, W>(encoder, value),
        }
    }

    pub(crate) fn read_key<K: DeserializeOwned>(self, bytes: &[u8]) -> Result<K, EncodingError> {
        match self {
            Encoding::SelfDescribing(_) => decode_key(bytes),
            Encoding::Postcard(_) => read_postcard(bytes),
        }
    }

    pub(crate) fn read_value<V: DeserializeOwned>(self, bytes: &[u8]) -> Result<V, EncodingError> {
        match self {
            Encoding::SelfDescribing(_) => decode_value(bytes),
            Encoding::Postcard(_) => read_postcard(bytes),
        }
    }

    /// Returns key and value as JSON, for error messages. Returns `None` if the bytes hold no names and
    /// types, or are invalid.
    pub(crate) fn shown(self, key: &[u8], value: &[u8]) -> Option<(String, String)> {
        let (key, value): (Any, Any) = match self {
            Encoding::SelfDescribing(_) => (decode_key(key).ok()?, decode_value(value).ok()?),
            Encoding::Postcard(_) => return None,
        };
        Some((key.to_string(), value.to_string()))
    }
}

/// Encodes a key that only selects entries. It is refused long before its length matters to a command.
pub(crate) fn selecting_key<Q: Serialize + ?Sized>(key: &Q) -> Result<Bytes, ResourceError> {
    Encoder::new(limits::FRAME_BYTES).key(key).map_err(EncodingError::not_sent)
}

fn readable_postcard<T, Q>(encoder: Encoder, value: &Q) -> Result<Bytes, ResourceError>
where
    T: Serialize + DeserializeOwned,
    Q: Serialize + ?Sized,
{
    let bytes = encoder.postcard(value)?;
    let read: T = read_postcard(&bytes).map_err(ResourceError::Refused)?;
    // The order of a hash set can differ each time, but its length can't.
    if encoder.postcard(&read)?.len() != bytes.len() {
        return Err(ResourceError::Refused(EncodingError::new(UNREADABLE)));
    }
    Ok(bytes)
}

/// The error of a map of the first release if its encoding can't hold a value.
const UNREADABLE: &str =
    "this map uses the encoding of Atomix 0.1.0, which can't represent the value; use a new map";

fn read_postcard<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    decode_postcard(bytes).map_err(|_| EncodingError::new(UNREADABLE))
}
