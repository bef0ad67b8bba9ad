//! A postcard serializer that enforces the limits of a `Budget`.

use std::fmt::Display;

use bytes::Bytes;
use postcard::ser_flavors::Flavor;
use postcard::{Error, Result};
use serde::ser::{self, Serialize, Serializer};

use super::Budget;
use crate::encoding::{EncodingError, scratch};

pub(super) struct Writer<'a> {
    postcard: postcard::Serializer<Buffer>,
    pub(super) budget: Budget<'a>,
}

/// An output buffer that rejects writes beyond `max` bytes.
struct Buffer {
    bytes: Vec<u8>,
    max: usize,
    /// The length that the buffer would have had after the first rejected write.
    refused: Option<usize>,
}

impl Flavor for Buffer {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<()> {
        self.try_extend(&[byte])
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<()> {
        let length = self.bytes.len() + bytes.len();
        if length > self.max {
            self.refused.get_or_insert(length);
            return Err(Error::SerializeBufferFull);
        }
        if length > self.bytes.capacity() {
            // A long field is usually followed by short ones. Reserve space for them too, or the buffer would
            // double again.
            self.bytes.reserve(bytes.len() + 32);
        }
        match bytes {
            // Most numbers are a single byte, which isn't worth a call to `memcpy`.
            [byte] => self.bytes.push(*byte),
            _ => self.bytes.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> Result<()> {
        Ok(())
    }
}

impl<'a> Writer<'a> {
    pub(super) fn new(head: &[u8], max: usize, budget: Budget<'a>) -> Self {
        let mut bytes = scratch::take();
        bytes.extend_from_slice(head);
        Writer { postcard: postcard::Serializer { output: Buffer { bytes, max, refused: None } }, budget }
    }

    pub(super) fn finish(self) -> std::result::Result<Bytes, EncodingError> {
        let Buffer { bytes, max, refused } = self.postcard.output;
        refused
            .map_or_else(|| Ok(scratch::finish(bytes)), |length| Err(EncodingError::too_large(length, max)))
    }

    fn length(&self) -> usize {
        self.postcard.output.bytes.len()
    }

    /// Writes the tag of a `Some` or a newtype variant, and then writes its value one nesting level deeper.
    fn wrapped<T: Serialize + ?Sized>(&mut self, number: u32, value: &T) -> Result<()> {
        self.postcard.serialize_u32(number)?;
        self.budget.enter()?;
        let written = value.serialize(&mut *self);
        self.budget.leave();
        written
    }

    fn fields(&mut self) -> Result<Items<'_, 'a>> {
        self.budget.check_stack()?;
        Ok(Items { writer: self, is_nested: false, before: 0 })
    }

    /// Writes a variant's tag or a collection's length, and enters a new nesting level.
    fn nested(&mut self, number: Option<usize>) -> Result<Items<'_, 'a>> {
        self.postcard.serialize_u64(number.ok_or(Error::SerializeSeqLengthUnknown)? as u64)?;
        self.budget.enter()?;
        Ok(Items { writer: self, is_nested: true, before: 0 })
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty))*) => {
        $(#[inline]
        fn $method(self, value: $type) -> Result<()> {
            self.postcard.$method(value)
        })*
    };
}

impl<'w, 'a> Serializer for &'w mut Writer<'a> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Items<'w, 'a>;
    type SerializeTuple = Items<'w, 'a>;
    type SerializeTupleStruct = Items<'w, 'a>;
    type SerializeTupleVariant = Items<'w, 'a>;
    type SerializeMap = Items<'w, 'a>;
    type SerializeStruct = Items<'w, 'a>;
    type SerializeStructVariant = Items<'w, 'a>;

    scalars! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_unit_struct(&'static str)
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<()> {
        self.postcard.collect_str(value)
    }

    fn serialize_unit(self) -> Result<()> {
        Ok(())
    }

    fn serialize_none(self) -> Result<()> {
        self.postcard.serialize_none()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        self.wrapped(1, value)
    }

    fn serialize_unit_variant(self, _: &'static str, number: u32, _: &'static str) -> Result<()> {
        self.postcard.serialize_u32(number)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<()> {
        self.budget.check_stack()?;
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        number: u32,
        _: &'static str,
        value: &T,
    ) -> Result<()> {
        self.wrapped(number, value)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Items<'w, 'a>> {
        self.nested(length)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Items<'w, 'a>> {
        self.nested(length)
    }

    fn serialize_tuple(self, _: usize) -> Result<Items<'w, 'a>> {
        self.fields()
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Items<'w, 'a>> {
        self.fields()
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Items<'w, 'a>> {
        self.fields()
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        number: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Items<'w, 'a>> {
        self.nested(Some(number as usize))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        number: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Items<'w, 'a>> {
        self.nested(Some(number as usize))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Writes fields, elements or entries.
pub(super) struct Items<'w, 'a> {
    writer: &'w mut Writer<'a>,
    is_nested: bool,
    /// The length of the output at the start of the current element or entry. Used to detect empty items.
    before: usize,
}

impl Items<'_, '_> {
    #[inline]
    fn end_item(&mut self) -> Result<()> {
        if self.writer.length() == self.before { self.writer.budget.count_empty(0) } else { Ok(()) }
    }

    fn finish(self) -> Result<()> {
        if self.is_nested {
            self.writer.budget.leave();
        }
        Ok(())
    }
}

impl ser::SerializeSeq for Items<'_, '_> {
    type Ok = ();
    type Error = Error;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<()> {
        self.before = self.writer.length();
        element.serialize(&mut *self.writer)?;
        self.end_item()
    }

    fn end(self) -> Result<()> {
        self.finish()
    }
}

impl ser::SerializeMap for Items<'_, '_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.before = self.writer.length();
        key.serialize(&mut *self.writer)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        value.serialize(&mut *self.writer)?;
        self.end_item()
    }

    fn end(self) -> Result<()> {
        self.finish()
    }
}

macro_rules! fields {
    ($($trait:ident::$method:ident($($name:ty)?))*) => {
        $(impl ser::$trait for Items<'_, '_> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? field: &T) -> Result<()> {
                field.serialize(&mut *self.writer)
            }

            fn end(self) -> Result<()> {
                self.finish()
            }
        })*
    };
}

fields! {
    SerializeTuple::serialize_element() SerializeTupleStruct::serialize_field() SerializeTupleVariant::serialize_field()
    SerializeStruct::serialize_field(&'static str) SerializeStructVariant::serialize_field(&'static str)
}
