//! A postcard deserializer that enforces the limits of a `Budget`.

use postcard::{Error, Result};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, IntoDeserializer, Visitor};

use super::Budget;

pub(super) struct Reader<'d, 'a> {
    pub(super) rest: &'d [u8],
    pub(super) budget: Budget<'a>,
}

impl<'d> Reader<'d, '_> {
    #[inline]
    fn scalar<T: Deserialize<'d>>(&mut self) -> Result<T> {
        let (value, rest) = postcard::take_from_bytes(self.rest)?;
        self.rest = rest;
        Ok(value)
    }

    fn length(&mut self) -> Result<usize> {
        usize::try_from(self.scalar::<u64>()?).map_err(|_| Error::DeserializeBadVarint)
    }
}

macro_rules! scalars {
    ($($method:ident)*) => {
        $(#[inline]
        fn $method<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
            let mut postcard = postcard::Deserializer::from_bytes(self.rest);
            let value = postcard.$method(visitor);
            self.rest = postcard.finalize()?;
            value
        })*
    };
}

/// Evaluates `$read` one nesting level deeper. This is a macro because a closure would add stack frames at
/// every level.
macro_rules! deeper {
    ($reader:ident, $read:expr) => {{
        $reader.budget.enter()?;
        let value = $read;
        $reader.budget.leave();
        value
    }};
}

impl<'d> Deserializer<'d> for &mut Reader<'d, '_> {
    type Error = Error;

    scalars! {
        deserialize_any deserialize_ignored_any deserialize_identifier deserialize_unit deserialize_bool
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64 deserialize_char deserialize_str deserialize_string
        deserialize_bytes deserialize_byte_buf
    }

    fn deserialize_option<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        match self.scalar::<u8>()? {
            0 => visitor.visit_none(),
            1 => deeper!(self, visitor.visit_some(&mut *self)),
            _ => Err(Error::DeserializeBadOption),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'d>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'d>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.budget.check_stack()?;
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        let left = self.length()?;
        deeper!(self, visitor.visit_seq(Items::new(self, left, true)))
    }

    fn deserialize_map<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value> {
        let left = self.length()?;
        deeper!(self, visitor.visit_map(Items::new(self, left, true)))
    }

    fn deserialize_tuple<V: Visitor<'d>>(self, length: usize, visitor: V) -> Result<V::Value> {
        self.budget.check_stack()?;
        visitor.visit_seq(Items::new(self, length, false))
    }

    fn deserialize_tuple_struct<V: Visitor<'d>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'d>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'d>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_enum(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The remaining fields, elements or entries of a compound value.
struct Items<'r, 'd, 'a> {
    reader: &'r mut Reader<'d, 'a>,
    left: usize,
    /// Whether the number of items comes from the input, as for a list, instead of from the type, as for a
    /// struct.
    is_claimed: bool,
    /// The length of the remaining input at the start of the current item. Used to detect empty items.
    before: usize,
}

impl<'r, 'd, 'a> Items<'r, 'd, 'a> {
    fn new(reader: &'r mut Reader<'d, 'a>, left: usize, is_claimed: bool) -> Self {
        Items { reader, left, is_claimed, before: 0 }
    }

    /// Starts the next item, or returns `false` if there are no more.
    #[inline]
    fn begin(&mut self) -> bool {
        let Some(left) = self.left.checked_sub(1) else { return false };
        self.left = left;
        self.before = self.reader.rest.len();
        true
    }

    #[inline]
    fn end(&mut self) -> Result<()> {
        if self.is_claimed && self.reader.rest.len() == self.before {
            return self.reader.budget.count_empty(self.left);
        }
        Ok(())
    }
}

impl<'d> de::SeqAccess<'d> for Items<'_, 'd, '_> {
    type Error = Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'d>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if !self.begin() {
            return Ok(None);
        }
        let element = seed.deserialize(&mut *self.reader)?;
        self.end().map(|()| Some(element))
    }

    /// Returns `None` if the claimed length exceeds the remaining input, so that a corrupt length can't cause
    /// a huge allocation.
    fn size_hint(&self) -> Option<usize> {
        Some(self.left).filter(|left| *left <= self.reader.rest.len())
    }
}

impl<'d> de::MapAccess<'d> for Items<'_, 'd, '_> {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'d>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if self.begin() { seed.deserialize(&mut *self.reader).map(Some) } else { Ok(None) }
    }

    fn next_value_seed<T: DeserializeSeed<'d>>(&mut self, seed: T) -> Result<T::Value> {
        let value = seed.deserialize(&mut *self.reader)?;
        self.end().map(|()| value)
    }

    fn size_hint(&self) -> Option<usize> {
        de::SeqAccess::size_hint(self)
    }
}

impl<'d> de::EnumAccess<'d> for &mut Reader<'d, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'d>>(self, seed: T) -> Result<(T::Value, Self)> {
        let number: u32 = self.scalar()?;
        let variant = seed.deserialize(IntoDeserializer::<Error>::into_deserializer(number))?;
        Ok((variant, self))
    }
}

impl<'d> de::VariantAccess<'d> for &mut Reader<'d, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'d>>(self, seed: T) -> Result<T::Value> {
        deeper!(self, seed.deserialize(&mut *self))
    }

    fn tuple_variant<V: Visitor<'d>>(self, length: usize, visitor: V) -> Result<V::Value> {
        deeper!(self, visitor.visit_seq(Items::new(self, length, false)))
    }

    fn struct_variant<V: Visitor<'d>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value> {
        deeper!(self, visitor.visit_seq(Items::new(self, fields.len(), false)))
    }
}
