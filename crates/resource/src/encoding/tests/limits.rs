//! Tests the limits on values that are deeply nested, very long or infinitely recursive.

use std::cell::Cell;
use std::collections::BTreeMap;

use proptest::prelude::*;
use serde::{Deserialize, Serialize, Serializer};

use crate::encoding::compact::{self, Bounds};
use crate::encoding::stack::on_large_stack;
use crate::encoding::{Any, Encoder, decode_all, decode_postcard, decode_value, encode_state};

/// Has each shape that serde knows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Unit,
    Maybe(Option<Box<Shape>>),
    Pair(i64, Box<Shape>),
    Named { text: String, list: Vec<Shape>, empty: () },
    Map(BTreeMap<u8, Shape>),
    Scalars(Scalars, (bool, char), [u16; 2]),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Scalars(u128, i8, #[serde(with = "serde_bytes")] Vec<u8>);

proptest! {
    /// An entry must keep the result that plain postcard gave it.
    #[test]
    fn postcard_with_limits_reads_and_writes_what_postcard_does(bytes in prop::collection::vec(prop_oneof![9 => 0..6u8, 1 => any::<u8>()], 0..40)) {
        for end in 0..=bytes.len() {
            let plain = atomix_protocol::codec::from_bytes::<Shape>(&bytes[..end]).ok();
            prop_assert_eq!(&compact::decode::<Shape>(&bytes[..end], Bounds::STORED).ok(), &plain);
            if let Some(shape) = plain {
                prop_assert_eq!(Encoder::UNLIMITED.postcard(&shape).unwrap(), postcard::to_allocvec(&shape).unwrap());
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Chain(Option<Box<Chain>>);

#[derive(Serialize, Deserialize)]
struct Nest(Vec<Nest>);

#[test]
fn a_logged_argument_of_any_depth_is_read_and_a_reply_is_not() {
    let bytes = [vec![1; 100_000], vec![0]].concat();
    on_large_stack(|| {
        assert!(compact::decode::<Chain>(&bytes, Bounds::STORED).is_ok());
        assert!(compact::decode::<Nest>(&bytes, Bounds::STORED).is_ok());
    });
    assert!(decode_postcard::<Chain>(&bytes).is_err_and(|error| error.is_beyond_limit()));
    assert!(decode_postcard::<Nest>(&bytes).is_err_and(|error| error.is_beyond_limit()));
    assert!(decode_postcard::<Nest>(&bytes[95_000..]).is_ok());
}

#[test]
fn parts_side_by_side_do_not_count_as_levels() {
    let unit = || Box::new(Shape::Unit);
    for part in [
        Shape::Maybe(Some(unit())),
        Shape::Pair(1, unit()),
        Shape::Named { text: String::new(), list: vec![Shape::Unit], empty: () },
        Shape::Map([(1, Shape::Unit)].into()),
        Shape::Scalars(Scalars(1, 1, vec![1]), (true, 'a'), [1, 2]),
    ] {
        let wide = vec![part; crate::limits::NESTING + 1];
        let encoder = Encoder::UNLIMITED;
        assert!(decode_postcard::<Vec<Shape>>(&encoder.postcard(&wide).unwrap()).unwrap() == wide);
        assert!(decode_value::<Vec<Shape>>(&encoder.value(&wide).unwrap()).unwrap() == wide);
    }
}

#[test]
fn a_claimed_number_of_empty_items_is_not_counted_through() {
    let claim = |number: u64| postcard::to_allocvec(&number).unwrap();
    assert!(compact::decode::<Vec<()>>(&claim(1 << 60), Bounds::STORED).is_err());
    assert!(compact::decode::<BTreeMap<(), ()>>(&claim(1 << 60), Bounds::STORED).is_err());
    assert!(compact::decode::<Vec<u8>>(&claim(1 << 60), Bounds::STORED).is_err());
    assert_eq!(decode_postcard::<Vec<()>>(&claim(1_000)).unwrap().len(), 1_000);
    let each_below_the_limit = [claim(2), claim(1_000), claim(crate::limits::EMPTY_ITEMS)].concat();
    assert!(decode_postcard::<Vec<Vec<()>>>(&each_below_the_limit).is_err());
}

#[test]
fn a_type_that_wraps_itself_refuses_a_number() {
    assert!(decode_value::<Chain>(&[7]).is_err_and(|error| error.to_string().contains("contains itself")));
    assert!(decode_value::<Chain>(&[0xd4, 1, 255]).is_ok());
}

#[test]
fn a_self_describing_state_has_any_depth() {
    on_large_stack(|| {
        let state = (0..50_000).fold(Nest(Vec::new()), |inner, _| Nest(vec![inner]));
        let bytes = encode_state(&state).unwrap();
        assert_eq!(encode_state(&decode_all::<Nest>(&bytes).unwrap()).unwrap(), bytes);
    });
}

/// A list of a billion texts, which counts those that were taken.
struct Endless(Cell<usize>);

impl Serialize for Endless {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(
            std::iter::repeat_n("ten bytes", 1 << 30).inspect(|_| self.0.update(|taken| taken + 1)),
        )
    }
}

#[test]
fn encoders_stop_at_their_limit() {
    let encoder = Encoder::new(1_000);
    let endless = Endless(Cell::new(0));
    assert!(encoder.value(&endless).unwrap_err().exceeding_length().is_some());
    assert!(encoder.key(&endless).unwrap_err().exceeding_length().is_some());
    assert_eq!(encoder.postcard(&endless), Err(crate::ResourceError::NotDone(crate::NotDone::TooLarge)));
    assert!(endless.0.get() <= 300, "{} texts were taken", endless.0.get());
    assert_eq!(encoder.value(&vec![0u8; 997]).unwrap().len(), 1_000);
    assert_eq!(encoder.value(&vec![0u8; 998]).unwrap_err().exceeding_length(), Some(1_001));
}

#[test]
fn the_text_of_keys_in_keys_grows_with_their_number() {
    let nested = |levels| (0..levels).fold(Any::Text("\"".into()), |key, _| Any::Map(vec![(key, Any::Null)]));
    assert_eq!(nested(2).to_string(), r#"{"{\"\\\"\":null}":null}"#);
    let deep = nested(120).to_string();
    assert!(deep.len() < 1_000, "{}", deep.len());
    serde_json::from_str::<serde_json::Value>(&deep).unwrap();
}
