//! Describes the fields and variants of types as serde sees them, so that an application's tests can detect
//! incompatible changes since its last release.
//!
//! We discover a type's structure by deserializing it from dummy values. This is repeated many times, with a
//! different variant of each enum each time.
//!
//! Once a struct or enum is reached, the names of all its fields or variants are listed. A pass stops at a
//! field that is recursive or rejects the dummy value, as an IP address does, so the types of later fields
//! may be missing.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::de::value::{Error, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};

/// The number of times to deserialize each type. An enum produces its next variant each time it is
/// deserialized, so repeated passes explore different variants.
const PASSES: usize = 256;

/// Identifies a type by its name and the names of its fields or variants. The name alone isn't enough,
/// because types in different modules can share it.
type Key = (&'static str, &'static [&'static str]);

/// A description of the structs and enums that appear in the arguments and responses of a resource's
/// operations.
///
/// A test can compare this description with a saved copy to detect incompatible changes.
#[derive(Debug, Default)]
pub struct Outline {
    types: BTreeMap<Key, NamedType>,
    /// The names of the types that are currently being deserialized, from outermost to innermost.
    open: Vec<&'static str>,
}

#[derive(Debug)]
struct NamedType {
    is_enum: bool,
    /// The name and type description of each field or variant. A description is empty until a pass reaches
    /// it.
    members: Vec<(&'static str, String)>,
    /// How many times this enum has been deserialized. The count determines which variant it produces next.
    reads: usize,
}

impl Outline {
    /// Adds `T` and all the types that it contains to the description.
    #[must_use]
    pub fn with<T: DeserializeOwned>(mut self) -> Self {
        for _ in 0..PASSES {
            // Ignore errors, because the next pass may get further with different variants.
            self.open.clear();
            let _ = T::deserialize(Probe { outline: &mut self, content: &mut String::new() });
        }
        self
    }

    /// Returns the description as text, with one line for each struct or enum.
    #[must_use]
    pub fn lines(&self) -> String {
        let mut lines = String::new();
        // Skip `Result`, because each operation's own line already shows its type arguments.
        for ((name, _), NamedType { is_enum, members, .. }) in
            self.types.iter().filter(|((name, _), _)| *name != "Result")
        {
            let members = members.iter().map(|(name, content)| match (content.as_str(), is_enum) {
                ("", _) => (*name).to_owned(),
                (content, true) => format!("{name}({content})"),
                (content, false) => format!("{name}: {content}"),
            });
            let members = members.collect::<Vec<_>>().join(", ");
            let _ = writeln!(lines, "{} {name} {{ {members} }}", if *is_enum { "enum" } else { "struct" });
        }
        lines
    }

    fn named(&mut self, key: Key, is_enum: bool) -> &mut NamedType {
        let members = || key.1.iter().map(|member| (*member, String::new())).collect();
        self.types.entry(key).or_insert_with(|| NamedType { is_enum, members: members(), reads: 0 })
    }

    /// Records the type description of a field or variant, unless it already has one.
    fn note(&mut self, key: Key, member: usize, content: String) {
        let member = self.types.get_mut(&key).and_then(|named| named.members.get_mut(member));
        if let Some((_, known)) = member.filter(|(_, known)| known.is_empty()) {
            *known = content;
        }
    }
}

/// A deserializer that produces one dummy value, and appends a description of its type to `content`.
struct Probe<'a> {
    outline: &'a mut Outline,
    content: &'a mut String,
}

/// Produces dummy values for the elements of a list, tuple or map, or for the fields of a struct.
struct Elements<'a> {
    probe: Probe<'a>,
    /// The struct that these fields belong to, if any.
    of: Option<Key>,
    next: usize,
    length: usize,
}

impl<'a> Probe<'a> {
    fn inner(&mut self) -> Probe<'_> {
        Probe { outline: self.outline, content: self.content }
    }

    fn elements(self, of: Option<Key>, length: usize) -> Elements<'a> {
        Elements { probe: self, of, next: 0, length }
    }

    /// Deserializes a named type with `read`. Fails if the type is nested inside itself, to prevent infinite
    /// recursion.
    fn enter<T>(
        mut self,
        name: &'static str,
        read: impl FnOnce(Probe<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        *self.content += name;
        if self.outline.open.contains(&name) {
            return Err(Error::custom("the type contains itself"));
        }
        self.outline.open.push(name);
        let value = read(self.inner())?;
        self.outline.open.pop();
        Ok(value)
    }
}

impl Elements<'_> {
    fn element<'d, T: DeserializeSeed<'d>>(&mut self, seed: T) -> Result<T::Value, Error> {
        let mut content = String::new();
        let value = seed.deserialize(Probe { outline: self.probe.outline, content: &mut content });
        match self.of {
            Some(key) => self.probe.outline.note(key, self.next, content),
            None if self.next > 0 => *self.probe.content += &format!(", {content}"),
            None => *self.probe.content += &content,
        }
        self.next += 1;
        value
    }
}

impl<'d> SeqAccess<'d> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'d>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.next < self.length { self.element(seed).map(Some) } else { Ok(None) }
    }
}

impl<'d> MapAccess<'d> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'d>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'d>>(&mut self, seed: V) -> Result<V::Value, Error> {
        self.element(seed)
    }
}

/// Produces a dummy value for the enum variant at `index`.
struct Variant<'a> {
    probe: Probe<'a>,
    key: Key,
    index: usize,
}

impl<'d> EnumAccess<'d> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'d>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        let index: U32Deserializer<Error> = u32::try_from(self.index).unwrap_or(u32::MAX).into_deserializer();
        Ok((seed.deserialize(index)?, self))
    }
}

impl Variant<'_> {
    fn content<T>(self, read: impl FnOnce(Probe<'_>) -> Result<T, Error>) -> Result<T, Error> {
        let mut content = String::new();
        let value = read(Probe { outline: self.probe.outline, content: &mut content });
        self.probe.outline.note(self.key, self.index, content);
        value
    }
}

impl<'d> VariantAccess<'d> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'d>>(self, seed: T) -> Result<T::Value, Error> {
        self.content(|probe| seed.deserialize(probe))
    }

    fn tuple_variant<V: Visitor<'d>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.content(|probe| visitor.visit_seq(probe.elements(None, length)))
    }

    fn struct_variant<V: Visitor<'d>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let names = format!("{}: ", fields.join(", "));
        self.content(|probe| {
            *probe.content += &names;
            visitor.visit_seq(probe.elements(None, fields.len()))
        })
    }
}

macro_rules! scalars {
    ($($method:ident => $visit:ident($($value:expr)?), $name:literal;)*) => {
        $(fn $method<V: Visitor<'d>>(self, visitor: V) -> Result<V::Value, Error> {
            *self.content += $name;
            visitor.$visit($($value)?)
        })*
    };
}

impl<'d> Deserializer<'d> for Probe<'_> {
    type Error = Error;

    scalars! {
        deserialize_any => visit_unit(), "any";
        deserialize_ignored_any => visit_unit(), "any";
        deserialize_bool => visit_bool(false), "bool";
        deserialize_i8 => visit_i8(1), "i8";
        deserialize_i16 => visit_i16(1), "i16";
        deserialize_i32 => visit_i32(1), "i32";
        deserialize_i64 => visit_i64(1), "i64";
        deserialize_i128 => visit_i128(1), "i128";
        deserialize_u8 => visit_u8(1), "u8";
        deserialize_u16 => visit_u16(1), "u16";
        deserialize_u32 => visit_u32(1), "u32";
        deserialize_u64 => visit_u64(1), "u64";
        deserialize_u128 => visit_u128(1), "u128";
        deserialize_f32 => visit_f32(1.0), "f32";
        deserialize_f64 => visit_f64(1.0), "f64";
        deserialize_char => visit_char('a'), "char";
        deserialize_str => visit_str("a"), "text";
        deserialize_string => visit_str("a"), "text";
        deserialize_identifier => visit_str("a"), "text";
        deserialize_bytes => visit_bytes(&[]), "bytes";
        deserialize_byte_buf => visit_bytes(&[]), "bytes";
        deserialize_unit => visit_unit(), "()";
    }

    fn deserialize_option<V: Visitor<'d>>(mut self, visitor: V) -> Result<V::Value, Error> {
        *self.content += "Option ";
        visitor.visit_some(self.inner())
    }

    fn deserialize_unit_struct<V: Visitor<'d>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'d>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.enter(name, |probe| {
            *probe.content += " ";
            visitor.visit_newtype_struct(probe)
        })
    }

    fn deserialize_seq<V: Visitor<'d>>(mut self, visitor: V) -> Result<V::Value, Error> {
        *self.content += "[";
        let value = visitor.visit_seq(self.inner().elements(None, 1));
        *self.content += "]";
        value
    }

    fn deserialize_tuple<V: Visitor<'d>>(mut self, length: usize, visitor: V) -> Result<V::Value, Error> {
        *self.content += "(";
        let value = visitor.visit_seq(self.inner().elements(None, length));
        *self.content += ")";
        value
    }

    fn deserialize_tuple_struct<V: Visitor<'d>>(
        self,
        name: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.enter(name, |probe| probe.deserialize_tuple(length, visitor))
    }

    fn deserialize_map<V: Visitor<'d>>(mut self, visitor: V) -> Result<V::Value, Error> {
        *self.content += "map(";
        let value = visitor.visit_map(self.inner().elements(None, 1));
        *self.content += ")";
        value
    }

    fn deserialize_struct<V: Visitor<'d>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let key = (name, fields);
        self.outline.named(key, false);
        self.enter(name, |probe| visitor.visit_seq(probe.elements(Some(key), fields.len())))
    }

    fn deserialize_enum<V: Visitor<'d>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let key = (name, variants);
        let named = self.outline.named(key, true);
        let index = named.reads % variants.len().max(1);
        named.reads += 1;
        self.enter(name, |probe| visitor.visit_enum(Variant { probe, key, index }))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    use serde::Deserialize;

    use super::*;

    #[expect(dead_code, reason = "only the form of the types matters")]
    #[derive(Deserialize)]
    struct Order {
        id: u64,
        items: Vec<(Size, Option<String>)>,
        by_name: BTreeMap<String, Name>,
        related: Option<Box<Order>>,
        last: u8,
    }

    #[derive(Deserialize)]
    struct Name(#[expect(dead_code, reason = "as above")] String);

    #[expect(dead_code, reason = "as above")]
    #[derive(Deserialize)]
    enum Size {
        Small,
        #[serde(rename = "huge")]
        Large(u8),
        Other {
            width: u32,
            height: u32,
        },
        From(IpAddr, Unseen),
    }

    #[expect(dead_code, reason = "as above")]
    #[derive(Deserialize)]
    struct Unseen {
        behind: u8,
    }

    #[test]
    fn fields_and_variants_are_listed() {
        let lines = Outline::default().with::<Result<Order, Size>>().with::<u8>().lines();
        let expected = "struct Order { id: u64, items: [(Size, Option text)], by_name: map(text, Name text), \
                        related: Option Order, last }\n\
                        enum Size { Small, huge(u8), Other(width, height: u32, u32), From(text) }\n";
        assert_eq!(lines, expected);
    }
}
