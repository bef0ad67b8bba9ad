//! Client-side encoding of a map's keys and values, which the servers store as opaque bytes.

use atomix_resource::ResourceError;
use atomix_resource::encoding::{
    Any, Encoder, EncodingError, Original, decode_key, decode_postcard, decode_value,
};
use atomix_resource::limits;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The encoding that a map uses, which is determined by its resource type and never changes. The `Encoder`
/// enforces the client's size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// The encoding of current maps, which includes types and the names of fields and variants.
    SelfDescribing(Encoder),
    /// The encoding of legacy maps, which includes neither types nor names. If an application changes its
    /// types, existing entries may silently decode to the wrong values.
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

    /// Encodes a value that was derived from `stored`, and adds the stored fields that `V` doesn't have.
    pub(crate) fn value_replacing<V>(self, value: &V, stored: Option<&Bytes>) -> Result<Bytes, ResourceError>
    where
        V: Serialize + DeserializeOwned,
    {
        match self {
            Encoding::SelfDescribing(encoder) => {
                let original = stored.and_then(Original::new::<V>);
                encoder.value_replacing::<V, V>(value, original.as_ref()).map_err(EncodingError::not_sent)
            }
            Encoding::Postcard(_) => self.value::<V, V>(value),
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

    /// Formats an encoded key and value as JSON for an error. Returns `None` if they are invalid, or
    /// if the encoding isn't self-describing.
    pub(crate) fn shown(self, key: &[u8], value: &[u8]) -> Option<(String, String)> {
        let (key, value): (Any, Any) = match self {
            Encoding::SelfDescribing(_) => (decode_key(key).ok()?, decode_value(value).ok()?),
            Encoding::Postcard(_) => return None,
        };
        Some((key.to_string(), value.to_string()))
    }
}

/// Encodes a key that is only used to select entries, such as the bound of a range. The key is checked
/// against the maximum frame size rather than the client's size limit, so no handle is needed.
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
    // Check that the value survives a round trip. Compare only the lengths, because a hash set may encode its
    // elements in a different order each time.
    if encoder.postcard(&read)?.len() != bytes.len() {
        return Err(ResourceError::Refused(EncodingError::new(UNREADABLE)));
    }
    Ok(bytes)
}

/// The error message for a value that a legacy map's encoding can't represent.
const UNREADABLE: &str =
    "this map uses the encoding of Atomix 0.1.0, which can't represent the value; use a new map";

fn read_postcard<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    decode_postcard(bytes).map_err(|_| EncodingError::new(UNREADABLE))
}
