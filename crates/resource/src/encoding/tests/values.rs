//! Tests round trips for all of serde's data types, for its attributes, and for commonly used types.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, UNIX_EPOCH};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::check;
use crate::encoding::{Any, decode_value, encode_key, encode_readable_value, encode_value};

macro_rules! types {
    ($($item:item)*) => {
        $(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)*
    };
}

types! {
    struct Unit;
    struct Newtype(u32);
    struct Pair(u8, String);
    struct Plain { a: u32, b: String }
    enum Variants { Unit, Newtype(u8), Tuple(u8, String), Struct { x: i64 } }
    #[serde(tag = "t")]
    enum Internal { Unit, Newtype(Plain), Struct { x: i64 }, Mixed { f: f32, c: char, o: Option<u8>, m: BTreeMap<u32, u8> } }
    #[serde(tag = "t", content = "c")]
    enum Adjacent { Unit, Newtype(u8), Tuple(u8, String), Struct { x: i64 } }
    #[serde(untagged)]
    enum Untagged { Number(i64), Tuple(u8, String), Struct { x: i64 }, Text(String) }
    struct Flat { id: u64, #[serde(flatten)] plain: Plain, #[serde(flatten)] rest: BTreeMap<String, u32> }
    struct Place { ip: IpAddr, id: Uuid }
    struct FlatPlace { n: u64, #[serde(flatten)] place: Place }
    #[serde(untagged)]
    enum UntaggedPlace { Ip { ip: IpAddr }, Number(u32) }
    struct Skipping { #[serde(skip_serializing_if = "Option::is_none")] nick: Option<String>, age: u32, scores: Vec<u32> }
    struct Blob { #[serde(with = "serde_bytes")] blob: Vec<u8> }
    struct FlatBlob { id: u8, #[serde(flatten)] blob: Blob }
    struct Octets { octets: Vec<u8> }
    struct FlatOctets { id: u8, #[serde(flatten)] octets: Octets }
}

#[test]
fn scalars() {
    check(true);
    check(200u8);
    check(-100i8);
    for value in [0, 1, 127, 128, 255, 256, 65_535, 65_536, u64::from(u32::MAX), 1 << 32, u64::MAX] {
        check(value);
        check(u128::from(value));
    }
    for value in
        [-1, -32, -33, -128, -129, -32_768, -32_769, i64::from(i32::MIN), i64::from(i32::MIN) - 1, i64::MIN]
    {
        check(value);
        check(i128::from(value));
    }
    check((i128::MIN, u128::MAX, i128::from(i64::MIN) - 1));
    check((0.1f32, 0.1f64, f64::INFINITY, f64::MIN_POSITIVE, -0.5));
    check('ß');
    for length in [0, 31, 32, 255, 256, 65_535, 65_536] {
        check("x".repeat(length));
        check(vec![7u8; length]);
        check(vec![7u16; length]);
    }
    check("\0a\0\0b\0".to_owned());
    assert!(decode_value::<f64>(&encode_value(&f64::NAN).unwrap()).unwrap().is_nan());
}

#[test]
fn options_inside_options() {
    check(None::<u8>);
    check(Some(3));
    check(Some(None::<u8>));
    check(Some(Some(None::<u8>)));
    check(Some(()));
    check(Some(serde_json::Value::Null));
    check(vec![(Some(None::<u8>), None), (None, Some(())), (Some(Some(3)), Some(()))]);
    check(vec![None, Some(1)]);
}

#[test]
fn structs_and_enums() {
    check(());
    check((7u8,));
    check((1u8, "a".to_owned(), None::<i8>));
    check((Unit, Newtype(4), Pair(3, "x".into())));
    let plain = || Plain { a: 2, b: "b".into() };
    let text = || "text".to_owned();
    check(vec![Variants::Unit, Variants::Newtype(1), Variants::Tuple(1, text()), Variants::Struct { x: -1 }]);
    let mixed = Internal::Mixed { f: 0.1, c: 'x', o: None, m: BTreeMap::from([(3, 4)]) };
    check(vec![Internal::Unit, Internal::Newtype(plain()), Internal::Struct { x: 5 }, mixed]);
    check(vec![Adjacent::Unit, Adjacent::Newtype(2), Adjacent::Tuple(2, text()), Adjacent::Struct { x: 2 }]);
    check(vec![
        Untagged::Number(-4),
        Untagged::Tuple(3, text()),
        Untagged::Struct { x: 4 },
        Untagged::Text(text()),
    ]);
    check(Flat { id: 1, plain: plain(), rest: BTreeMap::from([("k".into(), 9)]) });
    let place = Place { ip: Ipv4Addr::LOCALHOST.into(), id: Uuid::from_u128(77) };
    check(FlatPlace { n: 1, place });
    check(vec![UntaggedPlace::Ip { ip: Ipv6Addr::LOCALHOST.into() }, UntaggedPlace::Number(1)]);
    check(Skipping { nick: None, age: 0, scores: vec![0] });
}

#[test]
fn bytes() {
    check(Blob { blob: vec![0, 255, 3] });
    check(FlatBlob { id: 1, blob: Blob { blob: vec![0, 255, 3] } });
    check(FlatOctets { id: 1, octets: Octets { octets: vec![0, 255, 3] } });
    check([1u8, 2, 3, 255]);
    check(VecDeque::from([1u8, 200]));
}

#[test]
fn maps_and_sets() {
    check(HashMap::from([(1, "a".to_owned()), (2, "b".to_owned())]));
    check(HashMap::from([((1u8, 2u8), 3)]));
    check(BTreeMap::from([(None, 3), (Some(true), 4)]));
    check((0..40).collect::<HashSet<u32>>());
    check((0..40).collect::<HashSet<u8>>());
    // The elements of a list keep their places, also if they are sets.
    check(vec![HashSet::from([9]), HashSet::from([1, 2])]);
}

#[test]
fn types_that_many_programs_use() {
    check(json!({"a": [1, -2, 0.5, null, true, "x"], "b": {"c": u64::MAX}}));
    check(chrono::DateTime::from_timestamp(1_700_000_000, 123_456_789).unwrap());
    check(chrono::NaiveDate::from_ymd_opt(2024, 2, 29).unwrap());
    check(Uuid::from_u128(77));
    check((Duration::new(5, 7), UNIX_EPOCH + Duration::new(99, 5)));
    check("1.2.3.4:5".parse::<SocketAddr>().unwrap());
    check(Err::<u8, String>("e".into()));
    check(1..4);
}

#[test]
fn a_value_keeps_the_order_of_its_entries() {
    let columns = || IndexMap::<String, u8>::from_iter([("name".to_owned(), 1), ("age".to_owned(), 2)]);
    let read: IndexMap<String, u8> = decode_value(&encode_value(&columns()).unwrap()).unwrap();
    assert!(read.iter().eq(columns().iter()));
}

#[test]
fn what_could_not_be_read_back_is_refused() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Big {
        Number { n: u128 },
    }
    #[derive(Serialize, Deserialize)]
    struct TwoRests {
        #[serde(flatten)]
        one: BTreeMap<String, u8>,
        #[serde(flatten)]
        other: BTreeMap<String, u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct OtherDefault {
        #[serde(skip_serializing_if = "String::is_empty", default = "unnamed")]
        name: String,
    }
    // What is skipped must not make up for what comes back.
    #[derive(Serialize, Deserialize)]
    struct AlsoSkips {
        #[serde(skip_serializing_if = "String::is_empty", default = "unnamed")]
        name: String,
        #[serde(skip_deserializing)]
        cache: String,
    }
    fn unnamed() -> String {
        "unnamed".into()
    }
    fn refusal<T: Serialize + serde::de::DeserializeOwned>(value: T) -> String {
        encode_readable_value::<T, T>(&value).unwrap_err().to_string()
    }
    let entry = |name: &str| BTreeMap::from([(name.to_owned(), 1)]);
    assert_eq!(
        refusal(Big::Number { n: 5 }),
        "it could not be read back: data did not match any variant of untagged enum Big"
    );
    let changes = "something else would be read back than was written";
    assert_eq!(refusal(TwoRests { one: entry("a"), other: entry("b") }), changes);
    assert_eq!(refusal(OtherDefault { name: String::new() }), changes);
    let also_skips = AlsoSkips { name: String::new(), cache: "0123456789abcdef0123456789".into() };
    assert_eq!(refusal(vec![also_skips]), changes);
}

#[test]
fn depth_is_limited() {
    fn nested(levels: usize) -> serde_json::Value {
        (0..levels).fold(json!(1), |inner, _| json!([inner]))
    }
    check(nested(128));
    let refusal = "lists and maps are more than 128 levels deep";
    assert_eq!(encode_value(&nested(129)).unwrap_err().to_string(), refusal);
    assert_eq!(encode_key(&nested(129)).unwrap_err().to_string(), refusal);
    let too_deep = [vec![0x91; 129], vec![1]].concat();
    assert_eq!(decode_value::<serde_json::Value>(&too_deep).unwrap_err().to_string(), refusal);
}

#[test]
fn a_tool_writes_only_text_as_postcard() {
    assert_eq!(postcard::to_allocvec(&Any::Text("a".into())), postcard::to_allocvec("a"));
    assert!(postcard::to_allocvec(&Any::Unsigned(1)).is_err(), "it would be read as some text");
}

/// The encoder does not read these types back.
#[test]
fn the_simplest_types_come_back_unchanged_at_their_extremes() {
    check(());
    [false, true].into_iter().for_each(check);
    [0, u32::MAX].into_iter().for_each(check);
    [0, u64::MAX].into_iter().for_each(check);
    [i32::MIN, -1, i32::MAX].into_iter().for_each(check);
    [i64::MIN, -1, i64::MAX].into_iter().for_each(check);
    for text in ["", "7", "\0", "\0\u{1}é\u{10ffff}"] {
        check(text.to_owned());
        check([text.as_bytes(), &[0xff, 0]].concat());
        check(bytes::Bytes::from(text));
        assert_eq!(encode_readable_value::<String, str>(text), encode_value(&text.to_owned()));
        assert_eq!(
            encode_readable_value::<Vec<u8>, [u8]>(text.as_bytes()),
            encode_value(&text.as_bytes().to_vec())
        );
    }
}

#[test]
fn text_is_displayed_as_json() {
    let text = String::from_iter(('\0'..='\u{100}').flat_map(|character| [character, 'é']));
    assert_eq!(serde_json::from_str::<String>(&Any::Text(text.clone()).to_string()).unwrap(), text);
    assert_eq!(Any::Text("\"a\\\r\n\té".into()).to_string(), r#""\"a\\\u000d\n\té""#);
}
