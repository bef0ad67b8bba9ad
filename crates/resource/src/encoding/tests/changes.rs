//! Tests how an application decodes existing data after a new release changes its types.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::encoding::{decode_key, decode_value, encode_key, encode_value};

macro_rules! types {
    ($($item:item)*) => {
        $(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)*
    };
}

types! {
    struct User { age: u32, name: String }
    struct Reordered { name: String, age: u32 }
    struct Grown { age: u32, name: String, #[serde(default)] level: u8, email: Option<String> }
    struct Renamed { #[serde(alias = "age")] years: u32, name: String }
    struct Optional { age: Option<u32>, name: String }
    struct Demanding { age: u32, name: String, city: String }
    struct Newtype(u32);
    enum Variants { A, B(u8) }
    enum MoreVariants { Z, A, Y(u8), B(u8) }
    enum Other { A, #[serde(other)] Other }
}

/// In both forms, `written` is read as `expected`.
#[track_caller]
fn reads<T: DeserializeOwned + PartialEq + Debug>(written: impl Serialize, expected: T) {
    assert_eq!(decode_value::<T>(&encode_value(&written).unwrap()).as_ref(), Ok(&expected));
    assert_eq!(decode_key::<T>(&encode_key(&written).unwrap()).as_ref(), Ok(&expected));
}

/// In both forms, `written` is no `T`, for this reason.
#[track_caller]
fn refuses<T: DeserializeOwned + Debug>(written: impl Serialize, reason: &str) {
    assert_eq!(decode_value::<T>(&encode_value(&written).unwrap()).unwrap_err().to_string(), reason);
    assert_eq!(decode_key::<T>(&encode_key(&written).unwrap()).unwrap_err().to_string(), reason);
}

fn user() -> User {
    User { age: 7, name: "x".into() }
}

#[test]
fn structs() {
    reads(user(), Reordered { name: "x".into(), age: 7 });
    reads(user(), Grown { age: 7, name: "x".into(), level: 0, email: None });
    reads(Grown { age: 7, name: "x".into(), level: 1, email: Some("e".into()) }, user());
    reads(user(), Renamed { years: 7, name: "x".into() });
    reads(user(), Optional { age: Some(7), name: "x".into() });
    reads(BTreeMap::from([("a", 1u32)]), BTreeMap::from([("a".to_owned(), 1u64)]));
    refuses::<Demanding>(user(), "missing field `city`");
    // By position, the wrong field could be read.
    refuses::<User>((7, "x"), "invalid type: sequence, expected struct User");
}

#[test]
fn enums() {
    reads(Variants::A, MoreVariants::A);
    reads(Variants::B(3), MoreVariants::B(3));
    reads(MoreVariants::Z, Other::Other);
    refuses::<Variants>(MoreVariants::Y(1), "unknown variant, expected one of `A`, `B`");
    refuses::<Variants>(5, "invalid type: integer, expected enum Variants");
}

#[test]
fn numbers() {
    reads(300u64, 300i64);
    reads(200i64, 200u8);
    reads(300u64, 300i128);
    reads(300i128, 300u64);
    reads(300u64, 300.0f64);
    reads(0.5f32, 0.5f64);
    reads(0.5f64, 0.5f32);
    reads(Newtype(3), 3u32);
    reads(1u64 << 60, (1u64 << 60) as f64);
    refuses::<u64>(-1, "invalid value: integer, expected u64");
    refuses::<u8>(300, "invalid value: integer, expected u8");
    refuses::<i64>(u64::MAX, "invalid value: integer, expected i64");
    refuses::<u32>(5.5, "invalid type: floating point, expected u32");
    refuses::<f32>(1e300, "the number is beyond the range of an f32");
    refuses::<f64>((1u64 << 53) + 1, "a float can't hold all digits of the integer");
    refuses::<String>(5, "invalid type: integer, expected a string");
}

#[test]
fn the_integer_zero_is_a_float_except_in_a_request() {
    use crate::encoding::{decode_key, encode_key};

    reads(0u8, 0f64);
    reads(vec![0i64, 1], vec![0f32, 1.0]);
    assert_eq!(decode_key::<f64>(&encode_key(&0u8).unwrap()), Ok(0.0));
    let request = |byte| crate::encoding::decode_self_describing_request::<f64>(&[byte]).ok();
    assert_eq!((request(0), request(1)), (None, Some(1.0)), "as released servers decide");
}

#[test]
fn lists() {
    reads(vec![1u8, 200], vec![1u64, 200]);
    reads(vec![1u64, 200], vec![1u8, 200]);
    reads([1u8, 200], vec![1u8, 200]);
    refuses::<(u8, u8, u8)>((1, 2), "invalid length 2, expected a tuple of size 3");
    refuses::<(u8, u8)>((1, 2, 3), "a list or map has more elements than expected");
}

/// A tool writes what was typed as JSON, where all keys are text.
#[test]
fn what_a_tool_writes() {
    reads(json!({"age": 7, "name": "x"}), user());
    reads(json!({"5": 6}), BTreeMap::from([(5u32, 6u8)]));
    reads(json!({"-5": 6}), BTreeMap::from([(-5i64, 6u8)]));
    reads(json!({"true": 6}), BTreeMap::from([(true, 6u8)]));
    reads(json!([1, 200]), vec![1u8, 200]);
    refuses::<Vec<u32>>(json!(["5"]), "invalid type: string, expected u32");
}
