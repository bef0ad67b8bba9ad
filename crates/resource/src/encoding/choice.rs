//! The encoding of a kind of resource.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::compact::{self, Bounds};
use super::error::EncodingError;
use super::{decode_value, deserializer, encode_state, encode_value, serializer, token, value};
use crate::Operations;

/// Maximum number of levels of lists and maps in what a client sends. A reply that contains it stays below the limit of
/// values.
const CLIENT_DEPTH: u32 = token::DEPTH / 2;

/// The format in which a resource type encodes its operations, responses, events, configuration and
/// snapshots.
///
/// You must never change the encoding of a resource type after you deploy it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// The [postcard](https://docs.rs/postcard) format, which is compact and fast.
    ///
    /// The bytes contain neither field names nor types, so you can never change a type that you have
    /// deployed. Data that a client sends or receives can be nested up to [`NESTING`](crate::limits::NESTING)
    /// levels deep.
    Postcard,
    /// The format that [`encode_value`] uses, which includes field names and types.
    ///
    /// Serde's attributes work as they do with JSON. While a server writes a snapshot, it needs enough memory
    /// for an encoded copy of the state.
    ///
    /// Lists and maps can be nested up to 128 levels deep in responses and events, and up to 64 levels deep
    /// in what a client sends.
    SelfDescribing,
}

impl Encoding {
    /// Encodes a reply or an event. With `has_any_depth`, the client refuses one that is too deep, and not
    /// the server.
    pub(crate) fn encode<T: Serialize>(self, value: &T, has_any_depth: bool) -> Result<Bytes, EncodingError> {
        match self {
            Encoding::Postcard => postcard::to_allocvec(value)
                .map(Bytes::from)
                .map_err(|error| EncodingError::new(error.to_string())),
            Encoding::SelfDescribing if has_any_depth => encode_state(value),
            Encoding::SelfDescribing => encode_value(value),
        }
    }
}

/// The encoding of the operations `O` of the state `S`, as a type.
///
/// Its methods branch on a constant, so the compiler generates code for one encoding only. A `match` on an
/// [`Encoding`] would compile both decoders for each type, in each program.
pub(crate) struct Codec<O, S>(PhantomData<(O, S)>);

impl<O: Operations<S>, S> Codec<O, S> {
    pub(crate) const IS_POSTCARD: bool = match O::ENCODING {
        Encoding::Postcard => true,
        Encoding::SelfDescribing => false,
    };

    /// Decodes a reply or an event.
    pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
        if Self::IS_POSTCARD { compact::decode(bytes, Bounds::REPLY) } else { decode_value(bytes) }
    }

    /// Encodes what a client sends, behind `head`. Stops at `max` bytes.
    pub(crate) fn encode_request<T: Serialize>(
        head: &[u8],
        value: &T,
        max: usize,
    ) -> Result<Bytes, EncodingError> {
        if Self::IS_POSTCARD {
            compact::encode(head, value, max, Bounds::REQUEST)
        } else {
            Ok([head, &serializer::encode::<value::Value, T>(value, CLIENT_DEPTH, max)?].concat().into())
        }
    }

    /// Decodes what a client has sent. `bounds` are those of postcard.
    pub(crate) fn decode_request<T: DeserializeOwned>(
        bytes: &[u8],
        bounds: Bounds,
    ) -> Result<T, EncodingError> {
        if Self::IS_POSTCARD { compact::decode(bytes, bounds) } else { decode_self_describing_request(bytes) }
    }
}

/// Decodes what a client has sent to a kind with [`Encoding::SelfDescribing`].
pub(crate) fn decode_self_describing_request<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    deserializer::decode_request::<value::Value, T>(bytes, CLIENT_DEPTH)
}

/// Returns whether postcard from a client exceeds a limit, so that a leader must not log it. Other malformed
/// bytes do no harm.
pub(crate) fn exceeds_limits<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    compact::decode::<T>(bytes, Bounds::REQUEST).is_err_and(|error| error.is_beyond_limit())
}
