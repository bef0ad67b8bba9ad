//! The serde deserializer for both the key format and the value format. Fields and variants are matched by
//! name, so their order doesn't matter.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::mem;

use serde::de::value::SeqDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, IntoDeserializer, Unexpected, Visitor,
};
use serde::forward_to_deserialize_any;

use super::any::AS_WRITTEN;
use super::error::{EncodingError, Result};
use super::stack;
use super::stack::{MAX_STACK_BYTES, StackBudget};
use super::token::{Input, Integer, Read, Token};

/// The maximum number of options and newtypes that may wrap a single value.
///
/// Without this limit, decoding anything but `None` as `struct Chain(Option<Box<Chain>>)` would recurse
/// forever. The limit allows for the 255 nested options that the formats can represent, with several newtypes
/// each.
const WRAPPERS: u16 = 4_096;

/// Decodes a value that takes up all of `bytes`. Lists and maps may be nested up to `limit` levels deep.
pub(super) fn decode<F: Read, T: DeserializeOwned>(bytes: &[u8], limit: u32) -> Result<T> {
    decode_as::<F, T>(bytes, limit, false)
}

/// Like [`decode`], but for data that a client sent to a server.
pub(super) fn decode_request<F: Read, T: DeserializeOwned>(bytes: &[u8], limit: u32) -> Result<T> {
    decode_as::<F, T>(bytes, limit, true)
}

fn decode_as<F: Read, T: DeserializeOwned>(bytes: &[u8], limit: u32, is_request: bool) -> Result<T> {
    stack::with_budget(MAX_STACK_BYTES, |stack_budget| {
        let mut decoder = Decoder::<F> {
            input: Input(bytes),
            peeked: None,
            depth: limit,
            limit,
            wrappers: 0,
            stack_budget,
            is_key: false,
            as_written: false,
            is_request,
            form: PhantomData,
        };
        let value = T::deserialize(&mut decoder)?;
        match decoder.input.0 {
            [] => Ok(value),
            rest => Err(EncodingError::new(format!("{} bytes are left over", rest.len()))),
        }
    })
}

/// A deserializer that reads tokens in the format `F`.
struct Decoder<'d, F> {
    input: Input<'d>,
    /// A token that was read from the input but not consumed yet.
    peeked: Option<Token<'d>>,
    /// The number of additional levels that lists and maps may nest.
    depth: u32,
    limit: u32,
    /// The number of options and newtypes entered since the last token was read.
    wrappers: u16,
    stack_budget: &'d StackBudget,
    /// Whether the current value is a map key. JSON allows only strings as keys, so a string there can also
    /// be decoded as a number or boolean.
    is_key: bool,
    /// Whether to pass bytes to the visitor as bytes, instead of as the list that most types expect.
    as_written: bool,
    /// Whether the input came from a client and may be part of a log entry. If so, the result of decoding it
    /// must never change between releases.
    is_request: bool,
    form: PhantomData<F>,
}

impl<'d, F: Read> Decoder<'d, F> {
    fn token(&mut self) -> Result<Token<'d>> {
        if let Some(token) = self.peeked.take() {
            return Ok(token);
        }
        self.wrappers = 0;
        F::token(&mut self.input)
    }

    /// Enters an option or a newtype. Neither consumes any input, so this limits how many can nest.
    fn wrap(&mut self) -> Result<()> {
        if self.wrappers == WRAPPERS {
            return Err(EncodingError::new(
                "the type contains itself, and the bytes hold no `None` to end it",
            ));
        }
        self.wrappers += 1;
        self.check_stack()
    }

    /// Converts an integer to a float whose significand has `bits` bits.
    fn float_of(&self, value: Integer, bits: u32) -> Result<f64> {
        // Servers of earlier releases reject the integer 0 here. We must reject it too, because all servers
        // have to apply a log entry in the same way.
        if self.is_request && matches!(value, Integer::Positive(0)) {
            return Err(EncodingError::new(
                "the integer 0 isn't accepted as a floating-point argument; send 0.0 instead",
            ));
        }
        exact(value, bits)
    }

    fn check_stack(&self) -> Result<()> {
        if self.stack_budget.is_used_up() { Err(EncodingError::too_deep_for_stack()) } else { Ok(()) }
    }

    fn visit<V: Visitor<'d>>(&mut self, token: Token<'d>, visitor: V) -> Result<V::Value> {
        let as_written = mem::take(&mut self.as_written);
        match token {
            Token::Null(0) => visitor.visit_unit(),
            Token::Null(somes) => {
                self.peeked = Some(Token::Null(somes - 1));
                self.wrap()?;
                visitor.visit_some(self)
            }
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Integer(Integer::Positive(value)) => match u64::try_from(value) {
                Ok(value) => visitor.visit_u64(value),
                Err(_) => visitor.visit_u128(value),
            },
            Token::Integer(Integer::Negative(value)) => match i64::try_from(value) {
                Ok(value) => visitor.visit_i64(value),
                Err(_) => visitor.visit_i128(value),
            },
            Token::F32(value) => visitor.visit_f32(value),
            Token::F64(value) => visitor.visit_f64(value),
            Token::Text(Cow::Borrowed(text)) => visitor.visit_borrowed_str(text),
            Token::Text(Cow::Owned(text)) => visitor.visit_string(text),
            Token::Bytes(bytes) if as_written => visitor.visit_bytes(&bytes),
            Token::Bytes(bytes) => {
                let mut elements = SeqDeserializer::new(bytes.iter().copied());
                let value = visitor.visit_seq(&mut elements)?;
                elements.end()?;
                Ok(value)
            }
            Token::List(length) => self.group(length, |elements| visitor.visit_seq(elements)),
            Token::Map(length) => self.group(length, |entries| visitor.visit_map(entries)),
        }
    }

    /// Decodes a list or map with `read`, and fails if `read` leaves any elements unread.
    fn group<T>(
        &mut self,
        length: Option<usize>,
        read: impl FnOnce(&mut Elements<'_, 'd, F>) -> Result<T>,
    ) -> Result<T> {
        self.depth = self.depth.checked_sub(1).ok_or_else(|| EncodingError::too_deep(self.limit))?;
        self.check_stack()?;
        self.is_key = false;
        let mut elements = Elements { decoder: self, left: length, fields: &[], key: &[] };
        let value = read(&mut elements)?;
        if elements.next() {
            return Err(EncodingError::new("a list or map has more elements than expected"));
        }
        self.depth += 1;
        Ok(value)
    }

    /// Returns the next token. If the token is a string in the position of a map key, first tries to convert
    /// it with `parse`.
    fn parsed(&mut self, parse: impl FnOnce(&str) -> Option<Token<'static>>) -> Result<Token<'d>> {
        let token = self.token()?;
        let parsed = match &token {
            Token::Text(text) if self.is_key => parse(text),
            _ => None,
        };
        Ok(parsed.unwrap_or(token))
    }
}

/// The remaining elements of a list, or the remaining entries of a map.
struct Elements<'a, 'd, F> {
    decoder: &'a mut Decoder<'d, F>,
    /// The number of remaining elements, or `None` if they continue until an end marker.
    left: Option<usize>,
    /// The names of the fields, if the map is decoded as a struct.
    fields: &'static [&'static str],
    /// The input from the current entry's key on.
    key: &'d [u8],
}

impl<F: Read> Elements<'_, '_, F> {
    /// Returns whether there is another element. If there is, the caller must read it next.
    fn next(&mut self) -> bool {
        match &mut self.left {
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
            None => {
                let ended = self.decoder.input.take_end();
                self.left = ended.then_some(0);
                !ended
            }
        }
    }

    /// Adds the current entry's name to an error. A key that isn't one of the struct's fields is data, so it
    /// is left out.
    #[cold]
    fn locate(&self, error: EncodingError) -> EncodingError {
        let Ok(Token::Text(key)) = F::token(&mut Input(self.key)) else { return error };
        match self.fields.iter().find(|field| **field == key) {
            Some(field) => error.in_field(field),
            None => error,
        }
    }

    /// Returns the number of remaining elements, capped at the number of remaining bytes so that a corrupt
    /// length can't cause a huge allocation.
    fn size_hint(&self) -> Option<usize> {
        self.left.map(|left| left.min(self.decoder.input.0.len()))
    }
}

impl<'d, F: Read> de::SeqAccess<'d> for Elements<'_, 'd, F> {
    type Error = EncodingError;

    fn next_element_seed<T: DeserializeSeed<'d>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if self.next() { seed.deserialize(&mut *self.decoder).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.size_hint()
    }
}

impl<'d, F: Read> de::MapAccess<'d> for Elements<'_, 'd, F> {
    type Error = EncodingError;

    fn next_key_seed<T: DeserializeSeed<'d>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if !self.next() {
            return Ok(None);
        }
        self.key = self.decoder.input.0;
        self.decoder.is_key = true;
        let key = seed.deserialize(&mut *self.decoder)?;
        self.decoder.is_key = false;
        Ok(Some(key))
    }

    fn next_value_seed<T: DeserializeSeed<'d>>(&mut self, seed: T) -> Result<T::Value> {
        seed.deserialize(&mut *self.decoder).map_err(|error| self.locate(error))
    }

    fn size_hint(&self) -> Option<usize> {
        self.size_hint()
    }
}

macro_rules! integers {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
            let token = self.parsed(integer)?;
            self.visit(token, visitor)
        })*
    };
}

impl<'d, F: Read> Deserializer<'d> for &mut Decoder<'d, F> {
    type Error = EncodingError;

    integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    fn deserialize_any<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        let token = self.token()?;
        self.visit(token, visitor)
    }

    fn deserialize_bool<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        let token = self.parsed(|text| text.parse().ok().map(Token::Bool))?;
        self.visit(token, visitor)
    }

    fn deserialize_f32<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        match self.parsed(float)? {
            Token::Integer(value) => visitor.visit_f32(self.float_of(value, 24)? as f32),
            // Rounding an `f64` to an `f32` is fine, but a value that is out of range would become infinite.
            Token::F64(value) if value.is_finite() && (value as f32).is_infinite() => {
                Err(EncodingError::about_data(
                    "the number is beyond the range of an f32",
                    format_args!("the number {value:e} is beyond the range of an f32"),
                ))
            }
            token => self.visit(token, visitor),
        }
    }

    fn deserialize_f64<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        match self.parsed(float)? {
            Token::Integer(value) => visitor.visit_f64(self.float_of(value, 53)?),
            token => self.visit(token, visitor),
        }
    }

    fn deserialize_bytes<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        match self.token()? {
            Token::Bytes(Cow::Borrowed(bytes)) => visitor.visit_borrowed_bytes(bytes),
            Token::Bytes(Cow::Owned(bytes)) => visitor.visit_byte_buf(bytes),
            token => self.visit(token, visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        self.peeked = Some(match self.token()? {
            Token::Null(0) => return visitor.visit_none(),
            Token::Null(somes) => Token::Null(somes - 1),
            token => token,
        });
        self.wrap()?;
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'d>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        self.as_written = name == AS_WRITTEN;
        self.wrap()?;
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'d>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.token()? {
            // Reject a list, because serde would assign its elements to the fields by position, and the
            // fields may have been reordered.
            Token::List(_) => Err(EncodingError::invalid_type(Unexpected::Seq, &visitor)),
            Token::Map(length) => self.group(length, |entries| {
                entries.fields = fields;
                visitor.visit_map(entries)
            }),
            token => self.visit(token, visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'d>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.token()? {
            Token::Text(name) => visitor.visit_enum(name.into_deserializer()),
            Token::Map(length) => self.group(length, |variant| match variant.next() {
                true => visitor.visit_enum(Variant(variant.decoder)),
                false => Err(EncodingError::invalid_type(Unexpected::Map, &visitor)),
            }),
            // An enum's visitor rejects any other token with a clear error.
            token => self.visit(token, visitor),
        }
    }

    fn is_human_readable(&self) -> bool {
        true
    }

    forward_to_deserialize_any! {
        <V: Visitor<'d>>
        char str string unit unit_struct seq tuple tuple_struct map identifier ignored_any
    }
}

/// Reads an enum variant that has data. The decoder is positioned at the variant's name.
struct Variant<'a, 'd, F>(&'a mut Decoder<'d, F>);

impl<'d, F: Read> de::EnumAccess<'d> for Variant<'_, 'd, F> {
    type Error = EncodingError;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'d>>(self, seed: T) -> Result<(T::Value, Self)> {
        let name = seed.deserialize(&mut *self.0)?;
        Ok((name, self))
    }
}

impl<'d, F: Read> de::VariantAccess<'d> for Variant<'_, 'd, F> {
    type Error = EncodingError;

    fn unit_variant(self) -> Result<()> {
        de::Deserialize::deserialize(self.0)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'d>>(self, seed: T) -> Result<T::Value> {
        seed.deserialize(self.0)
    }

    fn tuple_variant<V: Visitor<'d>>(self, length: usize, visitor: V) -> Result<V::Value> {
        self.0.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'d>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value> {
        self.0.deserialize_struct("", fields, visitor)
    }
}

fn integer(text: &str) -> Option<Token<'static>> {
    let positive = text.parse().map(Integer::Positive);
    positive.or_else(|_| text.parse::<i128>().map(Integer::from)).ok().map(Token::Integer)
}

fn float(text: &str) -> Option<Token<'static>> {
    text.parse().ok().map(Token::F64)
}

/// Converts an integer to a float whose significand has `bits` bits. Fails if the conversion would round,
/// because that could silently turn one ID into another.
fn exact(value: Integer, bits: u32) -> Result<f64> {
    let (magnitude, float) = match value {
        Integer::Positive(value) => (value, value as f64),
        Integer::Negative(value) => (value.unsigned_abs(), value as f64),
    };
    let digits = (128 - magnitude.leading_zeros()).saturating_sub(magnitude.trailing_zeros());
    if digits > bits {
        let sign = if float < 0.0 { "-" } else { "" };
        return Err(EncodingError::about_data(
            "a float can't hold all digits of the integer",
            format_args!("a float can't hold all digits of the integer {sign}{magnitude}"),
        ));
    }
    Ok(float)
}
