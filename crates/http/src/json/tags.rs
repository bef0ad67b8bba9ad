//! Converts keys and values to and from *tagged JSON*, which exports and the HTTP API share.
//!
//! Data is written as plain JSON if that is lossless. Otherwise, it is wrapped in an object whose only field
//! is a *tag*, such as `{"$bytes":"/wA="}`. This format survives tools that parse every number as a float.

use atomix::resource::Bytes;
use atomix::resource::encoding::Any;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::MAX_EXACT;

/// Decodes a string of Base64.
#[must_use]
pub fn base64(content: &Any) -> Option<Bytes> {
    let Any::Text(text) = content else { return None };
    BASE64_STANDARD.decode(text).ok().map(Bytes::from)
}

/// Wraps `content` in an object whose only field is `tag`.
#[must_use]
pub fn tagged(tag: &str, content: Any) -> Any {
    Any::Map(vec![(Any::Text(tag.into()), content)])
}

fn has_tag(entries: &[(Any, Any)]) -> bool {
    matches!(entries, [(Any::Text(key), _)] if key.starts_with('$'))
}

/// Adds tags wherever plain JSON would lose information. Returns `None` if the data is nested more than
/// `depth` levels deep.
#[must_use]
pub fn with_tags(data: Any, depth: usize) -> Option<Any> {
    let inner = |data| with_tags(data, depth.checked_sub(1)?);
    let as_text = |tag, text: String| tagged(tag, Any::Text(text));
    Some(match data {
        Any::Unsigned(number) if number > MAX_EXACT.into() => as_text("$int", number.to_string()),
        Any::Negative(number) if number.unsigned_abs() > MAX_EXACT.into() => {
            as_text("$int", number.to_string())
        }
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

/// Reverses [`with_tags`].
///
/// # Errors
/// Returns a message if a tag is unknown or has invalid content, or if an object repeats a key.
pub fn without_tags(json: Any) -> Result<Any, String> {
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
