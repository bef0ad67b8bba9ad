//! A dynamically typed value, for tools that don't know the application's types.

use std::fmt::{self, Write as _};

use bytes::Bytes;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

/// A dynamically typed key or value, for tools that don't know the application's types.
///
/// You can decode any key or value as an `Any`, and encode it again without changing it. You can also
/// serialize an `Any` as JSON with [`serde_json`](https://docs.rs/serde_json), as long as the keys of its
/// maps are strings, numbers or booleans.
///
/// ```
/// use atomix_resource::encoding::{Any, decode_value, encode_value};
///
/// let bytes = encode_value(&("Ada", 36u8))?;
/// let any: Any = decode_value(&bytes)?;
/// assert_eq!(any, Any::List(vec![Any::Text("Ada".into()), Any::Unsigned(36)]));
/// assert_eq!(encode_value(&any)?, bytes);
/// # Ok::<(), atomix_resource::encoding::EncodingError>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Any {
    /// `None` or `()`.
    Null,
    /// A `Some` that contains [`Any::Null`], as in `Some(None)`. For any other value, the encoding omits the
    /// `Some`.
    Some(Box<Any>),
    /// A boolean.
    Bool(bool),
    /// A non-negative integer.
    Unsigned(u128),
    /// A negative integer.
    Negative(i128),
    /// A 32-bit float. This variant never appears in a key, because the key encoding stores all floats with
    /// 64 bits.
    F32(f32),
    /// A 64-bit float.
    F64(f64),
    /// A string, a `char`, or the name of an enum variant without data.
    Text(String),
    /// A byte string. This variant never appears in a key, because the key encoding stores bytes as a list of
    /// integers.
    Bytes(Bytes),
    /// A list, tuple or set.
    List(Vec<Any>),
    /// A map, a struct, or an enum variant with data. The entries are in the order in which they were
    /// encoded.
    Map(Vec<(Any, Any)>),
}

/// A special newtype name that tells our serializer and deserializer to leave the contents as they are.
///
/// A map's entries keep their order even inside a key, because the map may represent a struct. Bytes are
/// decoded as bytes instead of as a list.
pub(super) const AS_WRITTEN: &str = "atomix::as_written";

/// Serializes a slice of pairs as a map.
struct Entries<'a>(&'a [(Any, Any)]);

impl Serialize for Entries<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

impl Serialize for Any {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() && !matches!(self, Any::Text(_)) {
            // The serializer is postcard, which is used by maps that Atomix 0.1.0 created. `Any` can read
            // postcard data back only as a string, so reject every other type.
            return Err(ser::Error::custom(
                "a map that was created by Atomix 0.1.0 only accepts a string here",
            ));
        }
        match self {
            Any::Null => serializer.serialize_none(),
            Any::Some(value) => serializer.serialize_some(value),
            Any::Bool(value) => serializer.serialize_bool(*value),
            // Some serializers don't support 128-bit integers, so use them only when necessary.
            Any::Unsigned(value) => match u64::try_from(*value) {
                Ok(value) => serializer.serialize_u64(value),
                Err(_) => serializer.serialize_u128(*value),
            },
            Any::Negative(value) => match i64::try_from(*value) {
                Ok(value) => serializer.serialize_i64(value),
                Err(_) => serializer.serialize_i128(*value),
            },
            Any::F32(value) => serializer.serialize_f32(*value),
            Any::F64(value) => serializer.serialize_f64(*value),
            Any::Text(value) => serializer.serialize_str(value),
            Any::Bytes(value) => serializer.serialize_bytes(value),
            Any::List(elements) => serializer.collect_seq(elements),
            Any::Map(entries) => serializer.serialize_newtype_struct(AS_WRITTEN, &Entries(entries)),
        }
    }
}

impl<'de> Deserialize<'de> for Any {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            // Maps from Atomix 0.1.0 store postcard, which has no type information. Tools have always read
            // that data as strings.
            return String::deserialize(deserializer).map(Any::Text);
        }
        deserializer.deserialize_newtype_struct(AS_WRITTEN, AnyVisitor)
    }
}

struct AnyVisitor;

impl<'de> Visitor<'de> for AnyVisitor {
    type Value = Any;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<Any, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_unit<E>(self) -> Result<Any, E> {
        Ok(Any::Null)
    }

    fn visit_none<E>(self) -> Result<Any, E> {
        Ok(Any::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Any, D::Error> {
        Ok(match Any::deserialize(deserializer)? {
            null @ (Any::Null | Any::Some(_)) => Any::Some(Box::new(null)),
            value => value,
        })
    }

    fn visit_bool<E>(self, value: bool) -> Result<Any, E> {
        Ok(Any::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Any, E> {
        Ok(Any::Unsigned(value.into()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Any, E> {
        Ok(Any::Unsigned(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Any, E> {
        Ok(u64::try_from(value).map_or(Any::Negative(value.into()), |value| Any::Unsigned(value.into())))
    }

    fn visit_i128<E>(self, value: i128) -> Result<Any, E> {
        Ok(u128::try_from(value).map_or(Any::Negative(value), Any::Unsigned))
    }

    fn visit_f32<E>(self, value: f32) -> Result<Any, E> {
        Ok(Any::F32(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Any, E> {
        Ok(Any::F64(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Any, E> {
        Ok(Any::Text(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Any, E> {
        Ok(Any::Text(value))
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<Any, E> {
        Ok(Any::Bytes(Bytes::copy_from_slice(value)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Any, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = elements.next_element()? {
            list.push(element);
        }
        Ok(Any::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Any, A::Error> {
        let mut map = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            map.push(entry);
        }
        Ok(Any::Map(map))
    }
}

/// How many levels of nested map keys are quoted. Each level of quoting doubles the backslashes inside it.
const QUOTED_KEYS: u8 = 3;

/// Formats the value as JSON.
///
/// Data that JSON can't represent is converted. Bytes become a list of numbers, non-finite floats become
/// `null`, and a map key that isn't a string becomes a string that contains the key's JSON.
///
/// When such map keys are nested inside each other, only the outer three levels are quoted. This keeps the
/// length of the output proportional to the size of the value.
impl fmt::Display for Any {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_json(f, QUOTED_KEYS)
    }
}

impl Any {
    fn write_json(&self, f: &mut fmt::Formatter<'_>, quoted_keys: u8) -> fmt::Result {
        use fmt::Display as _;
        match self {
            Any::Null | Any::Some(_) => f.write_str("null"),
            Any::Bool(value) => value.fmt(f),
            Any::Unsigned(value) => value.fmt(f),
            Any::Negative(value) => value.fmt(f),
            Any::F32(value) if value.is_finite() => write!(f, "{value:?}"),
            Any::F64(value) if value.is_finite() => write!(f, "{value:?}"),
            Any::F32(_) | Any::F64(_) => f.write_str("null"),
            Any::Text(text) => quoted(f, text),
            Any::Bytes(bytes) => listed(f, ['[', ']'], bytes, |f, byte| byte.fmt(f)),
            Any::List(elements) => {
                listed(f, ['[', ']'], elements, |f, element| element.write_json(f, quoted_keys))
            }
            Any::Map(entries) => listed(f, ['{', '}'], entries, |f, (key, value)| {
                match (key, quoted_keys.checked_sub(1)) {
                    (Any::Text(_), _) | (_, None) => key.write_json(f, 0)?,
                    (key, Some(inner)) => quoted(f, &fmt::from_fn(|f| key.write_json(f, inner)).to_string())?,
                }
                f.write_char(':')?;
                value.write_json(f, quoted_keys)
            }),
        }
    }
}

fn listed<T>(
    f: &mut fmt::Formatter<'_>,
    [begin, end]: [char; 2],
    elements: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut fmt::Formatter<'_>, T) -> fmt::Result,
) -> fmt::Result {
    f.write_char(begin)?;
    for (place, element) in elements.into_iter().enumerate() {
        if place > 0 {
            f.write_char(',')?;
        }
        write(f, element)?;
    }
    f.write_char(end)
}

fn quoted(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    let mut rest = text;
    while let Some(at) = rest.bytes().position(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
        f.write_str(&rest[..at])?;
        match rest.as_bytes()[at] {
            b'\n' => f.write_str("\\n")?,
            b'\t' => f.write_str("\\t")?,
            control @ ..b' ' => write!(f, "\\u{control:04x}")?,
            byte => write!(f, "\\{}", char::from(byte))?,
        }
        rest = &rest[at + 1..];
    }
    f.write_str(rest)?;
    f.write_char('"')
}
