//! Encodes and decodes self-describing resource states, and detects when decoding would lose stored data.

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::any::Any;
use super::error::{EncodingError, Wording};
use super::value::Value;
use super::{deserializer, serializer};

/// Encodes a resource's state. There is no depth limit, because a series of shallow commands can build a
/// deeply nested state.
pub(crate) fn encode_state<T: Serialize>(state: &T) -> Result<Bytes, EncodingError> {
    encode_state_within(state, usize::MAX)
}

/// Like [`encode_state`], but fails as soon as the output exceeds `max` bytes.
pub(crate) fn encode_state_within<T: Serialize>(state: &T, max: usize) -> Result<Bytes, EncodingError> {
    serializer::encode::<Value, T>(state, u32::MAX, max)
}

fn decode_state<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    deserializer::decode::<Value, T>(bytes, u32::MAX)
}

/// Decodes a value, and verifies that it retains all of the data in `bytes`. Fields that have a default may
/// be missing from the input.
///
/// # Errors
/// Fails if the bytes aren't a valid `T`, or if decoding would lose data. In that case, the error identifies
/// the field that would be lost.
pub(crate) fn decode_all<T: Serialize + DeserializeOwned>(bytes: &Bytes) -> Result<T, EncodingError> {
    // This error goes to the server's log, and never becomes part of the state.
    let _wording = Wording::Private.select();
    let value: T = decode_state(bytes)?;
    let again = encode_state(&value)?;
    if again != *bytes
        && let Some(lost) = lost(&decode_state(bytes)?, &decode_state(&again)?)
    {
        return Err(EncodingError::new(match lost.as_str() {
            "" => "it would be read as another value".into(),
            lost => format!("`{lost}` would get lost"),
        }));
    }
    Ok(value)
}

/// Decodes the bytes as a `T` and encodes them again, which drops any fields that `T` doesn't have.
pub(crate) fn without_unknown_fields<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Bytes> {
    encode_state(&decode_state::<T>(bytes).ok()?).ok()
}

/// Returns the path of the first field in which two encoded states differ.
pub(crate) fn first_difference(a: &[u8], b: &[u8]) -> Option<String> {
    let a = decode_state(a).ok()?;
    let b = decode_state(b).ok()?;
    lost(&a, &b).or_else(|| lost(&b, &a))
}

/// Returns the path of the first part of `held` that is missing or different in `read`. The path is empty if
/// the top-level values themselves differ.
fn lost(held: &Any, read: &Any) -> Option<String> {
    match (held, read) {
        (Any::Some(held), Any::Some(read)) => lost(held, read),
        (Any::List(held), Any::List(read)) => held.iter().enumerate().find_map(|(place, held)| {
            let lost = read.get(place).map_or_else(|| Some(String::new()), |read| lost(held, read));
            lost.map(|lost| joined(place, &lost))
        }),
        (Any::Map(held), Any::Map(read)) => {
            // The entries are usually in the same order, so start each search just after the previous match.
            let mut next = 0;
            held.iter().find_map(|(key, held)| {
                let place = (next..read.len()).chain(0..next).find(|place| same(&read[*place].0, key));
                let lost = match place {
                    Some(place) => {
                        next = place + 1;
                        lost(held, &read[place].1)
                    }
                    None => Some(String::new()),
                };
                lost.map(|lost| match key {
                    Any::Text(name) => joined(name, &lost),
                    key => joined(key, &lost),
                })
            })
        }
        _ => (!same(held, read)).then(String::new),
    }
}

/// Prepends a segment to a path such as `seats.7.name`.
fn joined(first: impl fmt::Display, rest: &str) -> String {
    if rest.is_empty() { first.to_string() } else { format!("{first}.{rest}") }
}

/// Returns whether two values are equal. Unlike `==`, this treats NaN as equal to itself, and an `f32` as
/// equal to an `f64` with the same value.
fn same(a: &Any, b: &Any) -> bool {
    let float = |any: &Any| match any {
        Any::F32(value) => Some(f64::from(*value)),
        Any::F64(value) => Some(*value),
        _ => None,
    };
    match (float(a), float(b)) {
        (Some(a), Some(b)) => a == b || a.is_nan() && b.is_nan(),
        _ => a == b,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::encoding::encode_value;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Old {
        seats: BTreeMap<u32, f32>,
        name: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        name: String,
        #[serde(default)]
        price: u32,
        seats: BTreeMap<u32, f64>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct WithoutSeats {
        name: String,
    }

    #[test]
    fn a_new_field_may_be_missing_but_nothing_gets_lost() {
        let seats = BTreeMap::from([(1, 0.5), (2, f32::NAN)]);
        let old = encode_value(&Old { seats, name: "Globe".into() }).unwrap();
        let new: New = decode_all(&old).unwrap();
        assert_eq!((new.name.as_str(), new.price, new.seats[&1]), ("Globe", 0, 0.5));

        let error = decode_all::<WithoutSeats>(&old).unwrap_err();
        assert_eq!(error.to_string(), "`seats` would get lost");
        let newer = encode_value(&New { price: 3, ..new }).unwrap();
        let error = decode_all::<Old>(&newer).unwrap_err();
        assert_eq!(error.to_string(), "`price` would get lost");
    }
}
