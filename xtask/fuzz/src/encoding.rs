//! The fuzz targets for users' keys and values. Each input is decoded both as an untyped value, as tools do,
//! and as an application's Rust type.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::resource::encoding::{
    Any, EncodingError, decode_key, decode_value, encode_key, encode_readable_key, encode_readable_value,
    encode_value,
};
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::brief;

/// A type with each form that serde asks a decoder for. The first bytes of an input choose the variant.
#[derive(Debug, Serialize, Deserialize)]
enum Typed {
    Unit,
    Small(bool, u8, i8, u16, i16, char),
    Large(u32, i32, u64, i64, u128, i128),
    Floats(f32, f64),
    Text(String),
    Bytes(Bytes),
    Options(Option<Option<Option<()>>>, Option<Marker>, Option<Id>),
    List(Vec<Typed>),
    Map(BTreeMap<(i64, String), Typed>),
    Struct { idle: Duration, array: [u8; 3], next: Option<Box<Typed>> },
    Untagged(Untagged),
    Tagged(Tagged),
    Flat(Flat),
    Any(Any),
}

#[derive(Debug, Serialize, Deserialize)]
struct Marker;

#[derive(Debug, Serialize, Deserialize)]
struct Id(u64);

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(i64),
    Text(String),
    Pair { left: u8, right: Option<f64> },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Guest,
    Admin { since: u32 },
}

#[derive(Debug, Serialize, Deserialize)]
struct Flat {
    id: Id,
    #[serde(flatten)]
    others: BTreeMap<String, Vec<u8>>,
}

/// Maximum bytes of printed text for each byte of an input.
const PRINTED: usize = 128;

pub(crate) fn run_value(input: &[u8]) -> bool {
    brief(decode_value::<IgnoredAny>(input));
    if let Some(typed) = brief(decode_value::<Typed>(input)) {
        brief(encode_readable_value::<Typed, _>(&typed));
    }
    let Some(any) = brief(decode_value::<Any>(input)) else { return false };
    check_any(input, &any, encode_value, decode_value);
    brief(encode_readable_value::<Any, _>(&any));
    true
}

pub(crate) fn run_key(input: &[u8]) -> bool {
    brief(decode_key::<IgnoredAny>(input));
    if let Some(typed) = brief(decode_key::<Typed>(input)) {
        brief(encode_readable_key::<Typed, _>(&typed));
    }
    let Some(any) = brief(decode_key::<Any>(input)) else { return false };
    check_any(input, &any, encode_key, decode_key);
    true
}

/// Prints what a tool has read, and writes it back. A second round must give the same bytes.
fn check_any(
    input: &[u8],
    any: &Any,
    encode: fn(&Any) -> Result<Bytes, EncodingError>,
    decode: fn(&[u8]) -> Result<Any, EncodingError>,
) {
    assert!(any.to_string().len() <= PRINTED * input.len(), "the text grows faster than the value");
    // A key with NaN can be read, but not written.
    let Ok(bytes) = encode(any) else { return };
    let again = decode(&bytes).expect("what was written can be read");
    assert_eq!(encode(&again).expect("it was written before"), bytes);
}

pub(crate) fn value_seeds() -> Vec<Vec<u8>> {
    samples().iter().map(|sample| encode_value(sample).expect("a valid value").to_vec()).collect()
}

pub(crate) fn key_seeds() -> Vec<Vec<u8>> {
    samples().iter().map(|sample| encode_key(sample).expect("a valid key").to_vec()).collect()
}

fn samples() -> Vec<Typed> {
    let nested = |inner, _| Any::Map(vec![(inner, Any::List(vec![Any::Null, Any::Negative(-1)]))]);
    vec![
        Typed::Unit,
        Typed::Small(true, 200, -100, 60_000, -30_000, 'ß'),
        Typed::Large(u32::MAX, i32::MIN, u64::MAX, i64::MIN, u128::MAX, i128::MIN),
        Typed::Floats(0.5, -1e-7),
        Typed::Text("zero \0 and \"☃\"\n".repeat(3)),
        Typed::Bytes(Bytes::from_static(&[0, 1, 255])),
        Typed::Options(Some(Some(None)), Some(Marker), Some(Id(7))),
        Typed::List((0..17).map(|_| Typed::Unit).collect()),
        Typed::Map([((-1, "a".into()), Typed::List(Vec::new())), ((2, "b".into()), Typed::Unit)].into()),
        Typed::Struct { idle: Duration::new(1, 5), array: [1, 2, 3], next: Some(Box::new(Typed::Unit)) },
        Typed::Untagged(Untagged::Number(-5)),
        Typed::Untagged(Untagged::Text("five".into())),
        Typed::Untagged(Untagged::Pair { left: 1, right: Some(2.0) }),
        Typed::Tagged(Tagged::Guest),
        Typed::Tagged(Tagged::Admin { since: 1843 }),
        Typed::Flat(Flat { id: Id(1), others: [("more".into(), vec![1, 2])].into() }),
        Typed::Any((0..4).fold(Any::Text("key".into()), nested)),
    ]
}
