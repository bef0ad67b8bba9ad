//! Encodes and decodes messages in protobuf's JSON mapping.
//!
//! Byte strings are encoded in base64. 64-bit integers are written as strings and enum values as names, but
//! both are also accepted as JSON numbers. Fields with default values are omitted, and unknown fields are
//! ignored.

use atomix::resource::text::brief;
use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use serde_json::Value;

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, LENIENT);
const BASE64_FOR_URLS: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, LENIENT);

/// The names of an enum's values, indexed by their numbers. Empty for fields that aren't enums.
pub type Names = &'static [&'static str];

/// A message or field value that can be converted to and from JSON.
pub trait Json: Sized {
    /// Returns whether a field with this value is omitted from its message.
    fn is_left_out(&self) -> bool;

    /// Appends this value's JSON encoding to `out`.
    fn write(&self, out: &mut Vec<u8>, names: Names);

    /// Converts a JSON value to this type.
    ///
    /// # Errors
    /// Returns a description of the problem, prefixed with the names of the fields that lead to the invalid
    /// value.
    fn read(value: Value, names: Names) -> Result<Self, String>;
}

/// Writes a JSON object one field at a time.
pub(super) struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl<'a> Object<'a> {
    pub(super) fn open(out: &'a mut Vec<u8>) -> Self {
        out.push(b'{');
        Object { out, is_empty: true }
    }

    pub(super) fn add(&mut self, name: &str, value: &impl Json, names: Names) {
        if value.is_left_out() {
            return;
        }
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        quote(self.out, name);
        self.out.push(b':');
        value.write(self.out, names);
    }

    pub(super) fn close(self) {
        self.out.push(b'}');
    }
}

/// Writes `text` as a JSON string. The text must not contain anything that needs escaping.
fn quote(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

/// Returns an object's fields, skipping those that are `null`.
pub(super) fn fields_of(value: Value) -> Result<impl Iterator<Item = (String, Value)>, String> {
    let Value::Object(fields) = value else { return Err("must be an object".into()) };
    Ok(fields.into_iter().filter(|(_, value)| !value.is_null()))
}

/// Compares two field names while ignoring case and underscores, so that `range_end` matches `rangeEnd`.
pub(super) fn is_same_name(a: &str, b: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    letters(a).eq(letters(b))
}

pub(super) fn read_field<T: Json>(name: &str, value: Value, names: Names) -> Result<T, String> {
    T::read(value, names).map_err(|problem| format!("`{}` {problem}", brief(name)))
}

macro_rules! numbers {
    ($($type:ty),*) => { $(
        impl Json for $type {
            fn is_left_out(&self) -> bool {
                *self == 0
            }

            fn write(&self, out: &mut Vec<u8>, _: Names) {
                quote(out, &self.to_string());
            }

            fn read(value: Value, _: Names) -> Result<Self, String> {
                // Accept `30.0` for `30`, because some clients compute with floating-point numbers.
                let whole = |text: &str| text.strip_suffix(".0").unwrap_or(text).parse().ok();
                let number = match value {
                    Value::Number(number) => whole(&number.to_string()),
                    Value::String(text) => whole(&text),
                    _ => None,
                };
                number.ok_or_else(|| "must be a 64-bit decimal integer".into())
            }
        }
    )* };
}

numbers!(i64, u64);

/// Enum fields are represented as `i32`.
impl Json for i32 {
    fn is_left_out(&self) -> bool {
        *self == 0
    }

    fn write(&self, out: &mut Vec<u8>, names: Names) {
        match usize::try_from(*self).ok().and_then(|number| names.get(number)) {
            Some(name) => quote(out, name),
            None => out.extend_from_slice(self.to_string().as_bytes()),
        }
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        let named = (0..).zip(names).find(|(_, name)| value.as_str() == Some(name)).map(|(number, _)| number);
        let numbered = || i64::read(value, names).ok()?.try_into().ok();
        named.or_else(numbered).ok_or_else(|| format!("must be one of {}", names.join(", ")))
    }
}

impl Json for bool {
    fn is_left_out(&self) -> bool {
        !self
    }

    fn write(&self, out: &mut Vec<u8>, _: Names) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }

    fn read(value: Value, _: Names) -> Result<Self, String> {
        value.as_bool().ok_or_else(|| "must be true or false".into())
    }
}

impl Json for String {
    fn is_left_out(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Vec<u8>, _: Names) {
        out.extend_from_slice(Value::from(self.as_str()).to_string().as_bytes());
    }

    fn read(value: Value, _: Names) -> Result<Self, String> {
        if let Value::String(text) = value { Ok(text) } else { Err("must be a string".into()) }
    }
}

impl Json for Bytes {
    fn is_left_out(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Vec<u8>, _: Names) {
        quote(out, &BASE64.encode(self));
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        let mut text = String::read(value, names)?;
        // Remove line breaks, because the `base64` command wraps its output.
        text.retain(|character| !matches!(character, '\r' | '\n'));
        let bytes = BASE64.decode(&text).or_else(|_| BASE64_FOR_URLS.decode(&text));
        bytes.map(Bytes::from).map_err(|_| {
            "must be base64-encoded, like all keys and values in this \
            API"
            .into()
        })
    }
}

impl<T: Json> Json for Option<T> {
    fn is_left_out(&self) -> bool {
        self.is_none()
    }

    fn write(&self, out: &mut Vec<u8>, names: Names) {
        match self {
            Some(value) => value.write(out, names),
            None => out.extend_from_slice(b"null"),
        }
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        T::read(value, names).map(Some)
    }
}

impl<T: Json> Json for Vec<T> {
    fn is_left_out(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Vec<u8>, names: Names) {
        out.push(b'[');
        for (number, item) in self.iter().enumerate() {
            if number > 0 {
                out.push(b',');
            }
            item.write(out, names);
        }
        out.push(b']');
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        let Value::Array(items) = value else { return Err("must be a list".into()) };
        items.into_iter().map(|item| T::read(item, names)).collect()
    }
}

impl<T: Json> Json for Box<T> {
    fn is_left_out(&self) -> bool {
        T::is_left_out(self)
    }

    fn write(&self, out: &mut Vec<u8>, names: Names) {
        T::write(self, out, names);
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        T::read(value, names).map(Box::new)
    }
}
