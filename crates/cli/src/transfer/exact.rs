//! A `#[serde(with)]` adapter for a line's integer fields, including options and lists of integers.
//!
//! Integers that need more than 53 bits are written as `{"$int":"…"}`, as they are in values, because jq and
//! Node.js would round them. Deserialization accepts both forms.

use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::{Value, json};

use super::data::EXACT_INTEGER;

pub(super) fn serialize<T: Serialize, S: Serializer>(numbers: &T, serializer: S) -> Result<S::Ok, S::Error> {
    tagged(serde_json::to_value(numbers).map_err(<S::Error as ser::Error>::custom)?).serialize(serializer)
}

pub(super) fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    serde_json::from_value(untagged(Value::deserialize(deserializer)?)).map_err(de::Error::custom)
}

fn tagged(json: Value) -> Value {
    match json {
        Value::Array(numbers) => numbers.into_iter().map(tagged).collect(),
        number if number.as_u64().is_some_and(|number| u128::from(number) > EXACT_INTEGER) => {
            json!({ "$int": number.to_string() })
        }
        plain => plain,
    }
}

fn untagged(json: Value) -> Value {
    if let Value::Array(numbers) = json {
        return numbers.into_iter().map(untagged).collect();
    }
    let number = json["$int"].as_str().and_then(|digits| digits.parse::<u64>().ok());
    number.map_or(json, Value::from)
}
