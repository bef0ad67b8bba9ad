//! The choice between postcard and the self-describing format, which each resource type makes.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::compact::{self, Bounds};
use super::error::EncodingError;
use super::{decode_value, deserializer, encode_state, encode_value, serializer, token, value};
use crate::Operations;

/// The maximum nesting depth of lists and maps in self-describing data that a client sends. This is half the
/// usual limit, which leaves room for a response to nest the same data more deeply.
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
    /// Encodes a response or an event. If `has_any_depth` is set, the self-describing format skips its depth
    /// limit, so a value that is too deep fails on the client instead of on the server.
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

/// Encodes and decodes in the format that the operations `O` of the state `S` use.
///
/// The methods branch on a constant, so the compiler generates code for only one format. Matching on an
/// [`Encoding`] at run time would compile both decoders for every type in every application.
pub(crate) struct Codec<O, S>(PhantomData<(O, S)>);

impl<O: Operations<S>, S> Codec<O, S> {
    pub(crate) const IS_POSTCARD: bool = match O::ENCODING {
        Encoding::Postcard => true,
        Encoding::SelfDescribing => false,
    };

    /// Decodes a response or an event.
    pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
        if Self::IS_POSTCARD { compact::decode(bytes, Bounds::REPLY) } else { decode_value(bytes) }
    }

    /// Encodes a value that a client sends, and prefixes it with `head`. Fails as soon as the output exceeds
    /// `max` bytes. Only postcard counts `head` toward that limit.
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

    /// Decodes a value that a client sent. `bounds` applies only to postcard.
    pub(crate) fn decode_request<T: DeserializeOwned>(
        bytes: &[u8],
        bounds: Bounds,
    ) -> Result<T, EncodingError> {
        if Self::IS_POSTCARD { compact::decode(bytes, bounds) } else { decode_self_describing_request(bytes) }
    }
}

/// Decodes a value that a client sent to a resource type that uses [`Encoding::SelfDescribing`].
pub(crate) fn decode_self_describing_request<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    deserializer::decode_request::<value::Value, T>(bytes, CLIENT_DEPTH)
}

/// Returns whether postcard data from a client exceeds a decoding limit, in which case the leader must not
/// log it. Data that is merely malformed is harmless, so this returns `false` for it.
pub(crate) fn exceeds_limits<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    compact::decode::<T>(bytes, Bounds::REQUEST).is_err_and(|error| error.is_beyond_limit())
}
