//! Tests that decoding errors name fields and types, but don't show the data.

#![expect(dead_code, reason = "these types are only decoded")]

use std::collections::BTreeMap;
use std::error::Error;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::encoding::stack::on_large_stack;
use crate::encoding::{EncodingError, decode_all, decode_value, encode_value};

#[derive(Serialize, Deserialize)]
struct Account {
    limits: BTreeMap<String, Limit>,
}

#[derive(Serialize, Deserialize)]
struct Limit {
    calls: u8,
}

#[derive(Deserialize)]
enum Plan {
    Free,
    Paid(u8),
}

#[derive(Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Limit(Limit),
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Checked;

impl TryFrom<String> for Checked {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Err(format!("{text} is too short"))
    }
}

fn error<T: DeserializeOwned>(stored: impl Serialize) -> EncodingError {
    decode_value::<T>(&encode_value(&stored).unwrap()).err().unwrap()
}

/// Returns errors about data that contains `4711`, along with their expected messages.
fn errors() -> Vec<(EncodingError, &'static str)> {
    vec![
        (
            error::<Account>(json!({"limits": {"key-4711": {"calls": "4711"}}})),
            "in the field `limits.calls`: invalid type: string, expected u8",
        ),
        (error::<Limit>(json!({"calls": 4711})), "in the field `calls`: invalid value: integer, expected u8"),
        (error::<u8>(4711.5), "invalid type: floating point, expected u8"),
        (error::<String>(4711 * 10_u128.pow(30)), "invalid type: something else, expected a string"),
        (error::<f32>(4_711_000_001_u64), "a float can't hold all digits of the integer"),
        (error::<char>("4711"), "invalid value: string, expected a character"),
        (error::<Plan>("4711"), "unknown variant, expected one of `Free`, `Paid`"),
        (error::<Plan>(json!({"4711": 1})), "unknown variant, expected one of `Free`, `Paid`"),
        (error::<Tagged>(json!({"type": "4711"})), "unknown variant, expected one of `Limit`"),
        (error::<Tagged>(json!({"type": "Limit", "calls": "4711"})), "invalid type: string, expected u8"),
        (error::<BTreeMap<u8, u8>>(json!({"key-4711": 1})), "invalid type: string, expected u8"),
        (error::<Checked>("4711"), "the type's `Deserialize` implementation rejected the value"),
    ]
}

#[test]
fn only_the_details_show_the_data() {
    for (error, message) in errors() {
        assert_eq!(error.to_string(), message);
        assert!(!format!("{error:?}").contains("4711") && error.source().is_none(), "{error:?}");
        assert!(error.details().unwrap().contains("4711"), "{error}");
    }
}

/// A custom resource may store the text of an error, so it must be the same on servers of every release.
#[test]
fn a_custom_resource_gets_the_released_wording() {
    let released = [
        r#"invalid type: string "4711", expected u8"#,
        "invalid value: integer `4711`, expected u8",
        "invalid type: floating point `4711.5`, expected u8",
        "invalid type: integer `4711000000000000000000000000000000` as u128, expected a string",
        "a float can't hold all digits of the integer 4711000001",
        r#"invalid value: string "4711", expected a character"#,
        "unknown variant `4711`, expected `Free` or `Paid`",
        "unknown variant `4711`, expected `Free` or `Paid`",
        "unknown variant `4711`, expected `Limit`",
        r#"invalid type: string "4711", expected u8"#,
        r#"invalid type: string "key-4711", expected u8"#,
        "4711 is too short",
    ];
    assert_eq!(Vec::from_iter(on_large_stack(errors).iter().map(|(error, _)| error.to_string())), released);

    let state = encode_value(&json!({"calls": "4711"})).unwrap();
    let restoring = on_large_stack(|| decode_all::<Limit>(&state)).err().unwrap();
    assert_eq!(restoring.to_string(), "in the field `calls`: invalid type: string, expected u8");
    assert_eq!(error::<u8>("4711").to_string(), "invalid type: string, expected u8");
}
