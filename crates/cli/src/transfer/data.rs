//! Converts keys and values to and from the JSON of an export.
//!
//! Data is written as plain JSON if that is lossless. Otherwise, it is wrapped in an object whose only field
//! is a *tag*, such as `{"$bytes":"/wA="}`. This format survives tools that parse every number as a float.

use atomix::resource::Bytes;
use atomix::resource::encoding::{self, Any, EncodingError};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

/// The largest integer that a 64-bit float can distinguish from all others (JavaScript's `MAX_SAFE_INTEGER`).
pub(super) const EXACT_INTEGER: u128 = (1 << 53) - 1;
/// Data that is nested more deeply than this is written as `$encoded`. Each tagged map takes three levels of
/// JSON, and parsers allow about 128.
const MAX_DEPTH: usize = 32;
const ENCODED: &str = "$encoded";

/// Selects the encoding to use, since keys and values are encoded differently.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Key,
    Value,
}

impl Form {
    fn encode(self, data: &Any) -> Result<Bytes, EncodingError> {
        match self {
            Form::Key => encoding::encode_key(data),
            Form::Value => encoding::encode_value(data),
        }
    }

    /// Converts stored bytes to JSON that [`Form::read`] turns back into exactly the same bytes.
    pub(super) fn written(self, bytes: &[u8]) -> Any {
        let decoded = match self {
            Form::Key => encoding::decode_key(bytes),
            Form::Value => encoding::decode_value(bytes),
        };
        let json = decoded.ok().and_then(|data| with_tags(data, MAX_DEPTH));
        let is_exact = |json: &Any| self.read(json.clone()).is_ok_and(|read| read == bytes);
        json.filter(is_exact).unwrap_or_else(|| encoded(bytes))
    }

    /// Converts JSON from an export to the bytes that the cluster stores.
    pub(super) fn read(self, json: Any) -> Result<Bytes, String> {
        if let Some(bytes) = read_encoded(&json) {
            return bytes;
        }
        self.encode(&without_tags(json)?).map_err(|error| error.to_string())
    }
}

/// Wraps bytes in the `$encoded` tag without interpreting them.
pub(super) fn encoded(bytes: &[u8]) -> Any {
    tagged(ENCODED, Any::Text(BASE64_STANDARD.encode(bytes)))
}

/// Reads the output of [`encoded`]. Returns `None` for any other JSON.
pub(super) fn read_encoded(json: &Any) -> Option<Result<Bytes, String>> {
    let Any::Map(entries) = json else { return None };
    let [(Any::Text(tag), content)] = &entries[..] else { return None };
    (tag == ENCODED).then(|| base64(content).ok_or_else(|| format!("`{ENCODED}` needs a Base64 string")))
}

fn base64(content: &Any) -> Option<Bytes> {
    let Any::Text(text) = content else { return None };
    BASE64_STANDARD.decode(text).ok().map(Bytes::from)
}

fn tagged(tag: &str, content: Any) -> Any {
    Any::Map(vec![(Any::Text(tag.into()), content)])
}

fn has_tag(entries: &[(Any, Any)]) -> bool {
    matches!(entries, [(Any::Text(key), _)] if key.starts_with('$'))
}

/// Adds tags wherever plain JSON would lose information. Returns `None` if the data is nested more than
/// `depth` levels deep.
fn with_tags(data: Any, depth: usize) -> Option<Any> {
    let inner = |data| with_tags(data, depth.checked_sub(1)?);
    let as_text = |tag, text: String| tagged(tag, Any::Text(text));
    Some(match data {
        Any::Unsigned(number) if number > EXACT_INTEGER => as_text("$int", number.to_string()),
        Any::Negative(number) if number.unsigned_abs() > EXACT_INTEGER => as_text("$int", number.to_string()),
        Any::F32(number) => as_text("$f32", format!("{number:?}")),
        Any::F64(number) if !number.is_finite() || number.fract() == 0.0 => {
            as_text("$f64", format!("{number:?}"))
        }
        Any::Bytes(bytes) => as_text("$bytes", BASE64_STANDARD.encode(bytes)),
        Any::Some(content) => tagged("$some", inner(*content)?),
        Any::List(elements) => Any::List(elements.into_iter().map(inner).collect::<Option<_>>()?),
        Any::Map(entries) if is_plain(&entries) && keeps_order(&entries) => {
            let entries = entries.into_iter().map(|(key, value)| Some((key, inner(value)?)));
            Any::Map(entries.collect::<Option<_>>()?)
        }
        Any::Map(entries) => {
            let pairs =
                entries.into_iter().map(|(key, value)| Some(Any::List(vec![inner(key)?, inner(value)?])));
            tagged("$map", Any::List(pairs.collect::<Option<_>>()?))
        }
        plain => plain,
    })
}

/// Returns `true` if the entries can be written as a plain JSON object, which requires unique string keys
/// that can't be mistaken for a tag.
fn is_plain(entries: &[(Any, Any)]) -> bool {
    let mut keys = std::collections::HashSet::new();
    !has_tag(entries) && entries.iter().all(|(key, _)| matches!(key, Any::Text(key) if keys.insert(key)))
}

/// Returns `true` if JavaScript would preserve the order of these fields. It moves integer keys to the front
/// and sorts them.
fn keeps_order(entries: &[(Any, Any)]) -> bool {
    entries.is_sorted_by_key(|(key, _)| match key {
        Any::Text(name) => {
            name.parse::<u32>().ok().filter(|number| number.to_string() == *name).unwrap_or(u32::MAX)
        }
        _ => u32::MAX,
    })
}

fn without_tags(json: Any) -> Result<Any, String> {
    Ok(match json {
        Any::List(elements) => Any::List(elements.into_iter().map(without_tags).collect::<Result<_, _>>()?),
        Any::Map(mut entries) if has_tag(&entries) => match entries.remove(0) {
            (Any::Text(tag), content) => of_tag(&tag, content)?,
            _ => unreachable!("a tag is text"),
        },
        Any::Map(entries) if !is_plain(&entries) => return Err("an object has the same key twice".into()),
        Any::Map(entries) => {
            let entries = entries.into_iter().map(|(key, value)| Ok((key, without_tags(value)?)));
            Any::Map(entries.collect::<Result<_, String>>()?)
        }
        plain => plain,
    })
}

fn of_tag(tag: &str, content: Any) -> Result<Any, String> {
    let pair = |pair| -> Result<_, String> {
        let parts = if let Any::List(parts) = pair { parts } else { Vec::new() };
        let [key, value] = <[Any; 2]>::try_from(parts).map_err(|_| "`$map` needs a list of pairs")?;
        Ok((without_tags(key)?, without_tags(value)?))
    };
    let data = match (tag, content) {
        ("$int", Any::Text(text)) => text.parse().map(Any::Unsigned).or(text.parse().map(Any::Negative)).ok(),
        ("$f32", Any::Text(text)) => text.parse().map(Any::F32).ok(),
        ("$f64", Any::Text(text)) => text.parse().map(Any::F64).ok(),
        ("$bytes", content) => base64(&content).map(Any::Bytes),
        ("$some", content) => Some(Any::Some(Box::new(without_tags(content)?))),
        ("$map", Any::List(pairs)) => Some(Any::Map(pairs.into_iter().map(pair).collect::<Result<_, _>>()?)),
        _ => None,
    };
    data.ok_or_else(|| match tag {
        "$int" | "$f32" | "$f64" => format!("`{tag}` must be a number of that type, written in quotes"),
        "$bytes" => "`$bytes` needs a Base64 string".into(),
        "$map" => "`$map` needs a list of pairs".into(),
        _ => format!(
            "`{tag}` is not a valid type tag here; if you mean an ordinary object with only that key, write \
             it as {{\"$map\":[[\"{tag}\",…]]}}"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_has_one_form_that_gives_its_bytes_back() {
        let text = |text: &str| Any::Text(text.into());
        let deep = (0..100).fold(Any::Null, |inner, _| Any::List(vec![inner]));
        for (data, json) in [
            (Any::List(vec![Any::Null, Any::Negative(-7), Any::F64(0.1), text("7")]), r#"[null,-7,0.1,"7"]"#),
            (Any::Unsigned(1 << 53), r#"{"$int":"9007199254740992"}"#),
            (Any::Negative(i128::MIN), r#"{"$int":"-170141183460469231731687303715884105728"}"#),
            (Any::F32(0.1), r#"{"$f32":"0.1"}"#),
            (Any::F64(-0.0), r#"{"$f64":"-0.0"}"#),
            (Any::F64(f64::NAN), r#"{"$f64":"NaN"}"#),
            (Any::F64(-f64::NAN), r#"{"$encoded":"y//4AAAAAAAA"}"#),
            (Any::Bytes(vec![255, 0].into()), r#"{"$bytes":"/wA="}"#),
            (Any::Some(Box::new(Any::Null)), r#"{"$some":null}"#),
            (Any::Map(vec![(text("z"), Any::Null), (text("$a"), Any::Null)]), r#"{"z":null,"$a":null}"#),
            (Any::Map(vec![(text("$bytes"), text(""))]), r#"{"$map":[["$bytes",""]]}"#),
            (Any::Map(vec![(Any::Unsigned(1), Any::Bool(true))]), r#"{"$map":[[1,true]]}"#),
            (Any::Map(vec![(text("10"), Any::Null), (text("9"), Any::Null)]), r#"{"$map":[["10",null],"#),
            (deep, r#"{"$encoded":"kZGR"#),
        ] {
            let bytes = encoding::encode_value(&data).unwrap();
            let written = serde_json::to_string(&Form::Value.written(&bytes)).unwrap();
            assert!(written.starts_with(json), "{written}");
            assert_eq!(Form::Value.read(serde_json::from_str(&written).unwrap()), Ok(bytes));
        }
    }
}
