//! Converts a value that was edited as JSON to the types of the value that it replaces.
//!
//! JSON has fewer types than a stored value. For example, bytes and a list of numbers look the same, and so
//! do the map keys `7` and `"7"`. Without this step, reading a value and writing it back could change it.

use std::collections::HashMap;

use atomix::json::is_lossy;
use atomix::resource::encoding::Any;
use atomix::resource::text::brief;
use atomix::{Version, Versioned};

use crate::problem::{Code, Problem, Result};
use crate::request::Condition;

/// Returns the value to write in place of `stored`.
///
/// If the write's condition is going to fail, `edited` is returned as is, so that the caller learns about the
/// conflict instead of about the types of a value that it never saw.
pub(super) fn replacing(stored: Option<Versioned<Any>>, edited: &Any, condition: Condition) -> Result<Any> {
    let holds = |version: Version| match condition {
        Condition::None | Condition::Present => true,
        Condition::Absent => false,
        Condition::Version(expected) => version.index() == expected,
    };
    match stored.filter(|stored| holds(stored.version)) {
        Some(stored) => conform(edited, &stored.value, "the value"),
        None => Ok(edited.clone()),
    }
}

/// Converts `new` to the types of `old`. `place` describes this part of the value in error messages.
fn conform(new: &Any, old: &Any, place: &str) -> Result<Any> {
    let converted = match (new, old) {
        (Any::List(new), Any::List(old)) => return conform_list(new, old, place),
        (Any::Map(new), Any::Map(old)) => return conform_map(new, old),
        // Only a tag can produce such a value, so the caller chose its type.
        _ if is_lossy(new) => Some(new.clone()),
        _ if new.to_string() == old.to_string() => Some(old.clone()),
        // An optional value can be set or cleared.
        (Any::Null, _)
        | (_, Any::Null | Any::Some(_))
        | (Any::Bool(_), Any::Bool(_))
        | (Any::Text(_), Any::Text(_))
        | (Any::Unsigned(_) | Any::Negative(_), Any::Unsigned(_) | Any::Negative(_)) => Some(new.clone()),
        (Any::Unsigned(_) | Any::Negative(_) | Any::F64(_), Any::F32(_)) => {
            new.to_string().parse().ok().filter(|number: &f32| number.is_finite()).map(Any::F32)
        }
        (Any::Unsigned(_) | Any::Negative(_) | Any::F64(_), Any::F64(_)) => {
            new.to_string().parse().ok().map(Any::F64)
        }
        (Any::List(numbers), Any::Bytes(_)) => {
            numbers.iter().map(byte).collect::<Option<Vec<u8>>>().map(|bytes| Any::Bytes(bytes.into()))
        }
        _ => None,
    };
    converted.ok_or_else(|| {
        let (expected, new) = (type_name(old), brief(new));
        Problem::new(
            Code::Refused,
            format!("nothing was written because {place} must be {expected}, not {new}"),
        )
    })
}

/// Converts a list. An element that is unchanged or only moved keeps its stored form. Any other element takes
/// the type of the old element at its position, or of the last old element if the list grew.
fn conform_list(new: &[Any], old: &[Any], place: &str) -> Result<Any> {
    let by_json: HashMap<String, &Any> = old.iter().map(|element| (element.to_string(), element)).collect();
    let place = format!("an element of {place}");
    let elements = new.iter().enumerate().map(|(index, element)| {
        let json = element.to_string();
        let unmoved = old.get(index).filter(|old| old.to_string() == json);
        if let Some(same) = unmoved.or_else(|| by_json.get(&json).copied()).filter(|_| !is_lossy(element)) {
            return Ok(same.clone());
        }
        old.get(index).or(old.last()).map_or_else(|| Ok(element.clone()), |old| conform(element, old, &place))
    });
    elements.collect::<Result<_>>().map(Any::List)
}

fn conform_map(new: &[(Any, Any)], old: &[(Any, Any)]) -> Result<Any> {
    let by_name: HashMap<String, &(Any, Any)> =
        old.iter().map(|entry| (field_name(&entry.0), entry)).collect();
    // A struct's field names are always strings. If none of the stored keys is a string, the value must be a
    // map, so new entries must have the same types as the existing ones.
    let example = old.first().filter(|_| old.iter().all(|(key, _)| !matches!(key, Any::Text(_))));
    let entries = new.iter().map(|(key, value)| {
        let name = field_name(key);
        let place = format!("the field `{}`", brief(&name));
        if let Some((key, old)) = by_name.get(&name) {
            return Ok((key.clone(), conform(value, old, &place)?));
        }
        let Some((old_key, old)) = example else { return Ok((key.clone(), value.clone())) };
        let key = serde_json::from_str(&name).map_or_else(|_| key.clone(), |crate::json::Data(key)| key);
        Ok((conform(&key, old_key, "a key")?, conform(value, old, &place)?))
    });
    entries.collect::<Result<_>>().map(Any::Map)
}

/// Returns the name that a map key has in a JSON object.
fn field_name(key: &Any) -> String {
    match key {
        Any::Text(text) => text.clone(),
        key => key.to_string(),
    }
}

fn byte(number: &Any) -> Option<u8> {
    match number {
        Any::Unsigned(number) => u8::try_from(*number).ok(),
        _ => None,
    }
}

fn type_name(value: &Any) -> &'static str {
    match value {
        Any::Bool(_) => "true or false",
        Any::Unsigned(_) | Any::Negative(_) => "an integer",
        Any::F32(_) => "a 32-bit float",
        Any::F64(_) => "a number",
        Any::Text(_) => "a string",
        Any::Bytes(_) => "a list of bytes from 0 to 255",
        Any::List(_) => "a list",
        _ => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> Any {
        serde_json::from_str(text).unwrap()
    }

    fn edit(old: &Any, text: &str) -> Result<Any> {
        conform(&json(text), old, "the value")
    }

    fn numbered(entries: &[(u128, f32)]) -> Any {
        Any::Map(entries.iter().map(|(key, value)| (Any::Unsigned(*key), Any::F32(*value))).collect())
    }

    #[test]
    fn saving_without_an_edit_changes_nothing() {
        let values = [
            Any::Bytes(vec![0xfc, 0].into()),
            Any::F32(0.1),
            Any::F64(f64::INFINITY),
            Any::Some(Box::new(Any::Null)),
            numbered(&[(7, 0.5)]),
            Any::Map(vec![(json("[1,\"a\"]"), Any::Null)]),
            Any::List(vec![Any::Null, Any::F64(f64::INFINITY), Any::Bytes(vec![1].into()), json("[1]")]),
        ];
        for value in values {
            let nested = Any::Map(vec![(Any::Text("field".into()), Any::List(vec![value.clone()]))]);
            for old in [value, nested] {
                assert_eq!(edit(&old, &old.to_string()).unwrap(), old);
            }
        }
    }

    #[test]
    fn an_edit_takes_the_stored_types() {
        let cases = [
            (Any::Bytes(vec![1].into()), "[2,255]", Any::Bytes(vec![2, 255].into())),
            (Any::F64(1.5), "2", Any::F64(2.0)),
            (numbered(&[(7, 0.5)]), r#"{"7":1,"8":0.1}"#, numbered(&[(7, 1.0), (8, 0.1)])),
            (json("[1.5]"), "[1.5,2]", json("[1.5,2.0]")),
            (json(r#"[1.5,2,"a"]"#), r#"["a",2]"#, json(r#"["a",2]"#)),
            (json(r#"{"a":null,"b":1}"#), r#"{"a":"x","b":null,"c":2}"#, json(r#"{"a":"x","b":null,"c":2}"#)),
            (json("1"), "-1", json("-1")),
        ];
        for (old, text, expected) in cases {
            assert_eq!(edit(&old, text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn an_edit_that_changes_a_type_is_rejected() {
        let cases = [
            (json("1"), "1.5", "the value must be an integer, not 1.5"),
            (json("\"1\""), "1", "must be a string"),
            (json(r#"{"a":[true]}"#), r#"{"a":[1]}"#, "an element of the field `a` must be true or false"),
            (Any::Bytes(vec![1].into()), "[256]", "must be a list of bytes"),
            (Any::F32(1.0), "1e300", "must be a 32-bit float"),
            (numbered(&[(7, 0.5)]), r#"{"x":1}"#, "a key must be an integer"),
        ];
        for (old, text, message) in cases {
            let detail = edit(&old, text).unwrap_err().detail;
            assert!(detail.contains(message), "{detail}");
        }
    }
}
