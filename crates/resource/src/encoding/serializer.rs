//! The serde serializer for both the key format and the value format.

use std::any::type_name;
use std::borrow::Cow;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::ser::{self, Serialize, Serializer};

use super::any::AS_WRITTEN;
use super::error::{EncodingError, Result};
use super::shape::{Observer, Role, write_type};
use super::stack::{MAX_STACK_BYTES, StackBudget};
use super::token::{DEPTH, Group, Integer, Token, Write};
use super::value::Value;
use super::{scratch, stack};

/// Encodes a value in the format `F`. Fails if lists and maps are nested more than `levels` deep, or if the
/// output is longer than `bytes`.
pub(super) fn encode<F: Write, T: Serialize + ?Sized>(value: &T, levels: u32, bytes: usize) -> Result<Bytes> {
    encode_as::<F, T>(value, levels, bytes, false)
}

/// Encodes a value of any size in the value format, with [labels](super::shape) if `has_labels` is set.
pub(super) fn encode_unlimited<T: Serialize + ?Sized>(value: &T, has_labels: bool) -> Result<Bytes> {
    encode_as::<Value, T>(value, DEPTH, usize::MAX, has_labels)
}

fn encode_as<F: Write, T: Serialize + ?Sized>(
    value: &T,
    levels: u32,
    bytes: usize,
    has_labels: bool,
) -> Result<Bytes> {
    stack::with_budget(MAX_STACK_BYTES, |stack_budget| {
        let mut out = scratch::take();
        let limits = Limits { levels, bytes, stack_budget, has_labels };
        value.serialize(Encoder::<F>::new(&mut out, levels, &limits))?;
        limits.check_length(out.len())?;
        Ok(scratch::finish(out))
    })
}

/// The limits that apply to the top-level value.
struct Limits<'a> {
    levels: u32,
    bytes: usize,
    stack_budget: &'a StackBudget,
    has_labels: bool,
}

impl Limits<'_> {
    #[inline]
    fn check_length(&self, length: usize) -> Result<()> {
        if length > self.bytes { Err(EncodingError::too_large(length, self.bytes)) } else { Ok(()) }
    }

    /// Enters a list or map, and returns how many more levels may be nested inside it.
    fn deeper(&self, depth: u32) -> Result<u32> {
        if self.stack_budget.is_used_up() {
            return Err(EncodingError::too_deep_for_stack());
        }
        depth.checked_sub(1).ok_or_else(|| EncodingError::too_deep(self.levels))
    }
}

/// A serializer that writes one value in the format `F`.
pub(super) struct Encoder<'a, F> {
    out: &'a mut Vec<u8>,
    /// The number of `Some` wrappers around the value.
    somes: u8,
    /// The number of additional levels that lists and maps may nest.
    depth: u32,
    limits: &'a Limits<'a>,
    /// Whether a map keeps the order of its entries even inside a key, where it would normally be sorted.
    as_written: bool,
    form: PhantomData<F>,
}

/// Writes the elements of a list, or the entries of a map.
pub(super) struct Elements<'a, F> {
    out: &'a mut Vec<u8>,
    group: Group,
    length: usize,
    depth: u32,
    limits: &'a Limits<'a>,
    /// The offset of each element or entry in `out`, or `None` if they don't need to be sorted.
    starts: Option<Vec<usize>>,
    /// If these are the fields of an enum variant, the enclosing map that holds the variant's name.
    variant: Option<Group>,
    /// Present if the group gets a label.
    observer: Option<Box<Observer>>,
    form: PhantomData<F>,
}

impl<'a, F: Write> Encoder<'a, F> {
    fn new(out: &'a mut Vec<u8>, depth: u32, limits: &'a Limits<'a>) -> Self {
        Encoder { out, somes: 0, depth, limits, as_written: false, form: PhantomData }
    }

    fn scalar(self, token: Token<'_>) -> Result<()> {
        let content = match &token {
            Token::Text(text) => text.len(),
            Token::Bytes(bytes) => bytes.len(),
            _ => 0,
        };
        self.limits.check_length(self.out.len() + content)?;
        F::scalar(self.out, token)
    }

    fn elements(self, is_map: bool, announced: Option<usize>, is_sorted: bool) -> Result<Elements<'a, F>> {
        let depth = self.limits.deeper(self.depth)?;
        self.limits.check_length(self.out.len())?;
        let group = F::begin(self.out, is_map, announced);
        let starts = is_sorted.then(Vec::new);
        Ok(Elements {
            out: self.out,
            group,
            length: 0,
            depth,
            limits: self.limits,
            starts,
            variant: None,
            observer: None,
            form: PhantomData,
        }
        .with_role(if is_map { Role::Fixed } else { Role::Collection }))
    }

    /// Starts an enum variant that has data. It is encoded as a map with one entry, from the variant's name
    /// to its data.
    fn variant(&mut self, name: &'static str) -> Result<Group> {
        self.depth = self.limits.deeper(self.depth)?;
        let variant = F::begin(self.out, true, Some(1));
        F::scalar(self.out, Token::Text(Cow::Borrowed(name)))?;
        Ok(variant)
    }
}

impl<F: Write> Elements<'_, F> {
    fn with_role(mut self, role: Role) -> Self {
        if self.limits.has_labels {
            self.observer.get_or_insert_default().role = role;
        }
        self
    }

    /// Writes the next list element, or the key of the next map entry.
    fn next<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<()> {
        self.length += 1;
        if let Some(starts) = &mut self.starts {
            starts.push(self.out.len());
        }
        self.part(element)
    }

    fn part<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<()> {
        part.serialize(Encoder::<F>::new(self.out, self.depth, self.limits))
    }

    /// Writes the value of a field, which may be the tag of an enum.
    fn tag_or_value<T: Serialize + ?Sized>(&mut self, value: &T, may_be_tag: bool) -> Result<()> {
        let start = self.out.len();
        self.part(value)?;
        if may_be_tag && let Some(observer) = &mut self.observer {
            observer.note_field(type_name::<T>(), self.out, start);
        }
        Ok(())
    }

    fn finish(self) -> Result<()> {
        if let Some(starts) = &self.starts {
            sort(self.out, starts);
        }
        F::end(self.out, self.group, self.length);
        if let Some(observer) = &self.observer {
            observer.insert(self.out, self.group.start);
        }
        if let Some(variant) = self.variant {
            F::end(self.out, variant, 1);
        }
        Ok(())
    }
}

/// Sorts the encoded elements at the end of `out` by their bytes. `starts` holds the offset of each element.
fn sort(out: &mut Vec<u8>, starts: &[usize]) {
    let Some(first) = starts.first() else { return };
    let ends = starts[1..].iter().copied().chain([out.len()]);
    let mut elements: Vec<&[u8]> = starts.iter().zip(ends).map(|(start, end)| &out[*start..end]).collect();
    if !elements.is_sorted() {
        elements.sort_unstable();
        let sorted = elements.concat();
        out.truncate(*first);
        out.extend(sorted);
    }
}

/// Returns a type's name without its path, type parameters or references. For example,
/// `&std::collections::HashSet<u8>` becomes `HashSet`.
///
/// We use this name to recognize hash sets and hash maps, which have to be sorted, because serde doesn't
/// distinguish a hash set from a list. The golden-byte tests would fail if a Rust release changed these
/// names.
fn name_of<T: ?Sized>() -> &'static str {
    let name = type_name::<T>().trim_start_matches(['&', ' ']);
    let name = name.split('<').next().unwrap_or(name);
    name.rsplit("::").next().unwrap_or(name)
}

macro_rules! integers {
    ($($method:ident($type:ty as $wide:ty)),*) => {
        $(fn $method(self, value: $type) -> Result<()> {
            self.scalar(Token::Integer(Integer::from(<$wide>::from(value))))
        })*
    };
}

impl<'a, F: Write> Serializer for Encoder<'a, F> {
    type Ok = ();
    type Error = EncodingError;
    type SerializeSeq = Elements<'a, F>;
    type SerializeTuple = Elements<'a, F>;
    type SerializeTupleStruct = Elements<'a, F>;
    type SerializeTupleVariant = Elements<'a, F>;
    type SerializeMap = Elements<'a, F>;
    type SerializeStruct = Elements<'a, F>;
    type SerializeStructVariant = Elements<'a, F>;

    integers! {
        serialize_i8(i8 as i128), serialize_i16(i16 as i128), serialize_i32(i32 as i128), serialize_i64(i64 as i128),
        serialize_i128(i128 as i128), serialize_u8(u8 as u128), serialize_u16(u16 as u128),
        serialize_u32(u32 as u128), serialize_u64(u64 as u128), serialize_u128(u128 as u128)
    }

    fn serialize_bool(self, value: bool) -> Result<()> {
        self.scalar(Token::Bool(value))
    }

    fn serialize_f32(self, value: f32) -> Result<()> {
        self.scalar(Token::F32(value))
    }

    fn serialize_f64(self, value: f64) -> Result<()> {
        self.scalar(Token::F64(value))
    }

    fn serialize_char(self, value: char) -> Result<()> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<()> {
        self.scalar(Token::Text(Cow::Borrowed(value)))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<()> {
        self.scalar(Token::Bytes(Cow::Borrowed(value)))
    }

    fn serialize_none(self) -> Result<()> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<()> {
        let too_many = || EncodingError::new("an `Option` is inside more than 255 others");
        self.somes = self.somes.checked_add(1).ok_or_else(too_many)?;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<()> {
        let somes = self.somes;
        self.scalar(Token::Null(somes))
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<()> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> Result<()> {
        if self.limits.has_labels {
            Role::Variant.insert(self.out, self.out.len());
        }
        self.serialize_str(name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        mut self,
        name: &'static str,
        value: &T,
    ) -> Result<()> {
        self.as_written = name == AS_WRITTEN;
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        _: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Result<()> {
        let variant = self.variant(name)?;
        value.serialize(Encoder::<F>::new(self.out, self.depth, self.limits))?;
        F::end(self.out, variant, 1);
        Ok(())
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Elements<'a, F>> {
        self.elements(false, length, false)
    }

    fn serialize_tuple(self, length: usize) -> Result<Elements<'a, F>> {
        self.elements(false, Some(length), false)
    }

    fn serialize_tuple_struct(self, _: &'static str, length: usize) -> Result<Elements<'a, F>> {
        self.elements(false, Some(length), false)
    }

    fn serialize_tuple_variant(
        mut self,
        _: &'static str,
        _: u32,
        name: &'static str,
        length: usize,
    ) -> Result<Elements<'a, F>> {
        let variant = Some(self.variant(name)?);
        Ok(Elements { variant, ..self.elements(false, Some(length), false)? })
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Elements<'a, F>> {
        let is_sorted = F::IS_KEY && !self.as_written;
        // Serde writes a struct with a flattened field as a map of unknown length.
        let role = if length.is_some() { Role::Collection } else { Role::Flattened };
        Ok(self.elements(true, length, is_sorted)?.with_role(role))
    }

    fn serialize_struct(self, _: &'static str, length: usize) -> Result<Elements<'a, F>> {
        self.elements(true, Some(length), false)
    }

    fn serialize_struct_variant(
        mut self,
        _: &'static str,
        _: u32,
        name: &'static str,
        length: usize,
    ) -> Result<Elements<'a, F>> {
        let variant = Some(self.variant(name)?);
        Ok(Elements { variant, ..self.elements(true, Some(length), false)? })
    }

    fn collect_seq<I>(self, elements: I) -> Result<()>
    where
        I: IntoIterator,
        I::Item: Serialize,
    {
        let type_name = name_of::<I>();
        let is_sorted = type_name == "HashSet" || F::IS_KEY && type_name == "IndexSet";
        let elements = elements.into_iter();
        if !F::IS_KEY && name_of::<I::Item>() == "u8" {
            self.limits.check_length(elements.size_hint().0)?;
            let mut bytes = Vec::with_capacity(elements.size_hint().0);
            for byte in elements {
                byte.serialize(Encoder::<Octets>::new(&mut bytes, 0, self.limits))?;
            }
            if is_sorted {
                bytes.sort_unstable();
            }
            return self.scalar(Token::Bytes(Cow::Owned(bytes)));
        }
        let mut list = self.elements(false, exact_length(&elements), is_sorted)?;
        for element in elements {
            list.next(&element)?;
        }
        list.finish()
    }

    fn collect_map<K, V, I>(self, entries: I) -> Result<()>
    where
        K: Serialize,
        V: Serialize,
        I: IntoIterator<Item = (K, V)>,
    {
        let is_sorted = name_of::<I>() == "HashMap" || F::IS_KEY && !self.as_written;
        let entries = entries.into_iter();
        let mut map = self.elements(true, exact_length(&entries), is_sorted)?.with_role(Role::Collection);
        for (key, value) in entries {
            map.next(&key)?;
            map.part(&value)?;
        }
        map.finish()
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

fn exact_length(elements: &impl Iterator) -> Option<usize> {
    let (least, max) = elements.size_hint();
    max.filter(|max| *max == least)
}

macro_rules! lists {
    ($($trait:ident::$method:ident),*) => {
        $(impl<F: Write> ser::$trait for Elements<'_, F> {
            type Ok = ();
            type Error = EncodingError;

            fn $method<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<()> {
                if let Some(observer) = &mut self.observer {
                    observer.note_element(type_name::<T>());
                }
                self.next(element)
            }

            fn end(self) -> Result<()> {
                self.finish()
            }
        })*
    };
}

lists! {
    SerializeSeq::serialize_element, SerializeTuple::serialize_element, SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
}

macro_rules! structs {
    ($($trait:ident),*) => {
        $(impl<F: Write> ser::$trait for Elements<'_, F> {
            type Ok = ();
            type Error = EncodingError;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
                self.length += 1;
                F::scalar(self.out, Token::Text(Cow::Borrowed(name)))?;
                // A struct's tags come before its other fields.
                let may_be_tag = self.observer.as_ref().is_some_and(|it| it.tag_count + 1 == self.length);
                self.tag_or_value(value, may_be_tag)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<()> {
                if let Some(observer) = &mut self.observer {
                    observer.skipped.push(name);
                }
                Ok(())
            }

            fn end(self) -> Result<()> {
                self.finish()
            }
        })*
    };
}

structs!(SerializeStruct, SerializeStructVariant);

impl<F: Write> ser::SerializeMap for Elements<'_, F> {
    type Ok = ();
    type Error = EncodingError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.next(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if self.limits.has_labels {
            write_type(self.out, type_name::<T>());
        }
        self.tag_or_value(value, true)
    }

    fn end(self) -> Result<()> {
        self.finish()
    }
}

/// A format that writes each element of a list of `u8` as a single raw byte.
struct Octets;

impl Write for Octets {
    const IS_KEY: bool = false;

    #[inline]
    fn scalar(out: &mut Vec<u8>, token: Token<'_>) -> Result<()> {
        let byte = match token {
            Token::Integer(Integer::Positive(number)) => u8::try_from(number).ok(),
            _ => None,
        };
        out.push(byte.ok_or_else(|| EncodingError::new("an element of a list of bytes is no byte"))?);
        Ok(())
    }

    fn begin(_: &mut Vec<u8>, is_map: bool, announced: Option<usize>) -> Group {
        // This is never reached, because `Octets` is used with a depth limit of zero.
        Group { is_map, start: 0, announced }
    }

    fn end(_: &mut Vec<u8>, _: Group, _: usize) {}
}
