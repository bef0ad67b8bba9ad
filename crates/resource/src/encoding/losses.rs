//! Reading a value without losing a part of it.

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::any::Any;
use super::error::EncodingError;
use super::value::Value;
use super::{deserializer, serializer};

/// Encodes the state of a resource. It may have any depth, because shallow commands can build a deep state.
pub(crate) fn encode_state<T: Serialize>(state: &T) -> Result<Bytes, EncodingError> {
    encode_state_within(state, usize::MAX)
}

/// As [`encode_state`], but fails as soon as the state exceeds `max` bytes.
pub(crate) fn encode_state_within<T: Serialize>(state: &T, max: usize) -> Result<Bytes, EncodingError> {
    serializer::encode::<Value, T>(state, u32::MAX, max)
}

fn decode_state<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    deserializer::decode::<Value, T>(bytes, u32::MAX)
}

/// Decodes a value that holds everything that the bytes hold. Fields that have a default may be missing in
/// the bytes.
///
/// # Errors
/// If the bytes hold no `T`, or if a part of them would get lost. The reason names that part.
pub(crate) fn decode_all<T: Serialize + DeserializeOwned>(bytes: &Bytes) -> Result<T, EncodingError> {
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

/// Encodes a state again as a `T`, which drops the fields that `T` lacks.
pub(crate) fn without_unknown_fields<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Bytes> {
    encode_state(&decode_state::<T>(bytes).ok()?).ok()
}

/// Returns the path to the first part in which two encoded states differ.
pub(crate) fn first_difference(a: &[u8], b: &[u8]) -> Option<String> {
    let a = decode_state(a).ok()?;
    let b = decode_state(b).ok()?;
    lost(&a, &b).or_else(|| lost(&b, &a))
}

/// Path to the first part of `held` that `read` lacks.
fn lost(held: &Any, read: &Any) -> Option<String> {
    match (held, read) {
        (Any::Some(held), Any::Some(read)) => lost(held, read),
        (Any::List(held), Any::List(read)) => held.iter().enumerate().find_map(|(place, held)| {
            let lost = read.get(place).map_or_else(|| Some(String::new()), |read| lost(held, read));
            lost.map(|lost| joined(place, &lost))
        }),
        (Any::Map(held), Any::Map(read)) => {
            // Entries mostly have the same order, so each search begins behind the last hit.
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

/// A path such as `seats.7.name`.
fn joined(first: impl fmt::Display, rest: &str) -> String {
    if rest.is_empty() { first.to_string() } else { format!("{first}.{rest}") }
}

/// Whether two values are equal. Unlike `==`, it finds NaN equal to itself, and a float equal to the same one
/// with more bits.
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
