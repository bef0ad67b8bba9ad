//! Compares a stored value with one that a user wrote as JSON.

use atomix::resource::encoding::Any;
use serde::{Deserialize, Deserializer, Serialize};

use super::answer::integer;

/// An `f64` can represent every integer up to this magnitude.
const EXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// A value that is normalized for comparison, so that field order doesn't matter and `1.0` equals `1`.
///
/// The library decodes a stored value into the handle's type before it compares the value. A handle with this
/// type therefore treats values as equal if their JSON is equivalent.
#[derive(Debug, PartialEq, Serialize)]
#[serde(transparent)]
pub(super) struct Compared(Any);

impl From<Any> for Compared {
    fn from(value: Any) -> Self {
        Compared(normal(value))
    }
}

impl<'de> Deserialize<'de> for Compared {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Any::deserialize(deserializer).map(Compared::from)
    }
}

fn normal(value: Any) -> Any {
    match value {
        Any::Some(_) => Any::Null,
        // Convert to `f64` through the decimal text, which is what the user sees. A direct conversion would
        // turn `0.1` into `0.10000000149011612`.
        Any::F32(number) => normal(Any::F64(number.to_string().parse().unwrap_or(number.into()))),
        // Values are compared by their encoding, and NaN has many.
        Any::F64(number) if number.is_nan() => Any::F64(f64::NAN),
        Any::F64(number) if number.fract() == 0.0 && number.abs() <= EXACT => integer(number as i64),
        Any::Bytes(bytes) => Any::List(bytes.iter().copied().map(integer).collect()),
        Any::List(elements) => Any::List(elements.into_iter().map(normal).collect()),
        Any::Map(entries) => {
            let mut entries = Vec::from_iter(entries.into_iter().map(|(key, value)| match key {
                Any::Text(name) => (name, value),
                other => (other.to_string(), value),
            }));
            entries.sort_by(|(a, _), (b, _)| a.cmp(b));
            Any::Map(entries.into_iter().map(|(name, value)| (Any::Text(name), normal(value))).collect())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use atomix::resource::encoding::{decode_value, encode_value};

    use super::*;

    #[derive(Serialize)]
    struct Order {
        weight: f32,
        price: f64,
        items: BTreeMap<u8, Option<()>>,
    }

    #[test]
    fn a_value_of_a_program_equals_its_json_in_any_order() {
        let order = Order { weight: 0.1, price: 3.0, items: [(7, Some(()))].into() };
        let stored: Compared = decode_value(&encode_value(&order).unwrap()).unwrap();
        let typed = |json| serde_json::from_str::<Compared>(json).unwrap();
        assert_eq!(stored, typed(r#"{"items": {"7": null}, "price": 3, "weight": 0.1}"#));
        assert_ne!(stored, typed(r#"{"items": {"7": null}, "price": "3", "weight": 0.1}"#));
        assert_ne!(stored, typed(r#"{"items": {"7": null}, "price": 3.5, "weight": 0.1}"#));
    }
}
