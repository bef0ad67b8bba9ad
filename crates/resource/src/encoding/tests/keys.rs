//! Tests that equal keys have equal bytes, and that the bytes sort in the same order as the keys.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

use indexmap::{IndexMap, IndexSet};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use crate::encoding::{decode_key, encode_key, encode_readable_key};

#[track_caller]
fn same(one: impl Serialize + Debug, other: impl Serialize + Debug) {
    assert_eq!(encode_key(&one).unwrap(), encode_key(&other).unwrap(), "{one:?}, {other:?}");
}

#[test]
fn equal_keys_have_equal_bytes() {
    same(5u8, 5i64);
    same(-5i8, -5i128);
    same(0.0, -0.0);
    same(0.5f32, 0.5f64);
    same(vec![1u8, 2], [1u64, 2]);
    same(serde_bytes::Bytes::new(&[0, 2]), (0, 2));
    let numbers = 0..20u32;
    same(numbers.clone().collect::<HashSet<_>>(), numbers.clone().rev().collect::<HashSet<_>>());
    same(numbers.clone().collect::<IndexSet<_>>(), numbers.clone().rev().collect::<IndexSet<_>>());
    let entries = numbers.map(|number| (number, 1u8));
    same(entries.clone().collect::<HashMap<_, _>>(), entries.clone().collect::<BTreeMap<_, _>>());
    same(entries.clone().collect::<IndexMap<_, _>>(), entries.rev().collect::<IndexMap<_, _>>());
}

#[test]
fn nan_is_refused() {
    let refusal = "NaN can't be in a key: it is not equal to itself";
    assert_eq!(encode_key(&vec![1.0, f64::NAN]).unwrap_err().to_string(), refusal);
    assert_eq!(encode_key(&f32::NAN).unwrap_err().to_string(), refusal);
}

/// A number that is written as another one each time.
#[derive(Debug)]
struct Unsteady;

impl<'de> Deserialize<'de> for Unsteady {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u8::deserialize(deserializer).map(|_| Unsteady)
    }
}

impl Serialize for Unsteady {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        static CALLS: AtomicU8 = AtomicU8::new(0);
        serializer.serialize_u8(CALLS.fetch_add(1, Relaxed))
    }
}

#[test]
fn a_key_that_would_not_be_found_again_is_refused() {
    let refusal = "the same key would be written differently the next time";
    assert_eq!(encode_readable_key::<Unsteady, _>(&Unsteady).unwrap_err().to_string(), refusal);
}

#[derive(Clone, Debug, PartialEq, PartialOrd, Serialize, Deserialize)]
struct Key {
    year: i32,
    flag: Option<bool>,
    text: String,
    numbers: Vec<i128>,
    float: f64,
    pair: (u128, Option<String>),
}

fn keys() -> impl Strategy<Value = Key> {
    // Short parts and few letters, so that many keys have a common beginning.
    let text = || "[\0\u{1}a\u{ff}]{0,3}";
    let number = || prop_oneof![-2..3i128, any::<i64>().prop_map(i128::from), any::<i128>()];
    let float = prop_oneof![Just(0.0), any::<f64>().prop_filter("a number", |float| !float.is_nan())];
    let pair = (any::<u128>(), proptest::option::of(text()));
    (0..2i32, any::<Option<bool>>(), text(), proptest::collection::vec(number(), 0..3), float, pair)
        .prop_map(|(year, flag, text, numbers, float, pair)| Key { year, flag, text, numbers, float, pair })
}

proptest! {
    #[test]
    fn bytes_sort_as_keys_do(one in keys(), other in keys()) {
        let bytes = |key: &Key| encode_key(key).unwrap();
        prop_assert_eq!(Some(bytes(&one).cmp(&bytes(&other))), one.partial_cmp(&other));
        prop_assert_eq!(decode_key::<Key>(&bytes(&one)).unwrap(), one);
    }

    #[test]
    fn bytes_that_are_no_key_are_refused_or_written_again(bytes in proptest::collection::vec(any::<u8>(), 0..20)) {
        if let Ok(any) = decode_key::<crate::encoding::Any>(&bytes) {
            let is_nan = format!("{any:?}").contains("NaN");
            prop_assert!(is_nan || encode_key(&any).is_ok());
        }
    }
}
