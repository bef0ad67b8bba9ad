//! Golden-byte tests for keys and values. Stored data uses these encodings, so the expected bytes must never
//! change.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use serde::Serialize;

use crate::encoding::{Any, decode_key, decode_value, encode_key, encode_value};

#[derive(Serialize)]
enum Variants {
    Unit,
    Newtype(u8),
    Tuple(u8, u8),
    Struct { b: u8, a: Option<u8> },
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

macro_rules! golden {
    ($($value:expr => $in_value:literal, $in_key:literal;)*) => {
        [$((stringify!($value), encode_value(&$value).unwrap(), encode_key(&$value).unwrap(), $in_value, $in_key)),*]
    };
}

#[test]
fn golden() {
    let table = golden! {
        () => "c0", "01";
        None::<u8> => "c0", "01";
        Some(None::<u8>) => "d40101", "0201";
        Some(Some(())) => "d40102", "0202";
        [false, true] => "92c2c3", "60030400";
        [0, 1, 127, 128, 255] => "9500017fcc80ccff", "60202101217f218021ff00";
        [256, 65_535, 65_536, 1u64 << 32] => "94cd0100cdffffce00010000cf0000000100000000", "6022010022ffff2301000025010000000000";
        [u64::MAX.into(), u128::MAX] => "92cfffffffffffffffffd802ffffffffffffffffffffffffffffffff", "6028ffffffffffffffff30ffffffffffffffffffffffffffffffff00";
        [-1, -32, -33, -128, -129] => "95ffe0d0dfd080d1ff7f", "601ffe1fdf1fde1f7f1f7e00";
        [-32_768, -32_769, i64::MIN] => "93d18000d2ffff7fffd38000000000000000", "601e7fff1e7ffe187fffffffffffffff00";
        [i128::MIN] => "91d80380000000000000000000000000000000", "60107fffffffffffffffffffffffffffffff00";
        [0.5f32, -0.5] => "92ca3f000000cabf000000", "6040bfe000000000000040401fffffffffffff00";
        [0.5, -0.5, f64::INFINITY] => "93cb3fe0000000000000cbbfe0000000000000cb7ff0000000000000", "6040bfe000000000000040401fffffffffffff40fff000000000000000";
        ["", "a\0b", "ß"] => "93a0a3610062a2c39f", "605000506100ff620050c39f0000";
        'x' => "a178", "507800";
        "x".repeat(32) => "d9207878787878787878787878787878787878787878787878787878787878787878", "50787878787878787878787878787878787878787878787878787878787878787800";
        vec![1u8, 200] => "c40201c8", "60210121c800";
        [1u8, 200] => "9201ccc8", "60210121c800";
        VecDeque::from([1u8]) => "c40101", "60210100";
        Vec::<u8>::new() => "c400", "6000";
        Vec::<u16>::new() => "90", "6000";
        HashSet::from([3, 1, 2]) => "93010203", "6021012102210300";
        HashSet::from([3u8, 1, 2]) => "c403010203", "6021012102210300";
        HashMap::from([(3, 1), (1, 2), (2, 3)]) => "83010202030301", "6121012102210221032103210100";
        BTreeMap::from([("b", 1), ("a", 2)]) => "82a16102a16201", "615061002102506200210100";
        Variants::Unit => "a4556e6974", "50556e697400";
        Variants::Newtype(5) => "81a74e65777479706505", "61504e65777479706500210500";
        Variants::Tuple(5, 6) => "81a55475706c65920506", "61505475706c650060210521060000";
        Variants::Struct { b: 1, a: None } => "81a653747275637482a16201a161c0", "615053747275637400615062002101506100010000";
        (0..16).collect::<Vec<u8>>() => "c410000102030405060708090a0b0c0d0e0f", "6020210121022103210421052106210721082109210a210b210c210d210e210f00";
        (0..16).collect::<Vec<u16>>() => "dc0010000102030405060708090a0b0c0d0e0f", "6020210121022103210421052106210721082109210a210b210c210d210e210f00";
    };
    for (name, value, key, in_value, in_key) in table {
        assert_eq!((hex(&value).as_str(), hex(&key).as_str()), (in_value, in_key), "{name}");
    }
}

#[test]
fn bytes_that_were_never_written_are_refused() {
    for (bytes, reason) in [
        (&[][..], "the bytes end too early"),
        (&[0xc1], "unknown code 0xc1"),
        (&[0xd4, 1, 0], "unknown extension type 1"),
        (&[0xd4, 9, 1], "unknown extension type 9"),
        (&[0xa2, b'a'], "the bytes end too early"),
        (&[0xa1, 0xff], "text is not UTF-8"),
        (&[0xdd, 0xff, 0xff, 0xff, 0xff], "the bytes end too early"),
        (&[1, 1], "1 bytes are left over"),
    ] {
        assert_eq!(decode_value::<Any>(bytes).unwrap_err().to_string(), reason, "{bytes:02x?}");
    }
    for (bytes, reason) in [
        (&[0x50, b'a'][..], "text has no end"),
        (&[0x60, 0x21, 5], "the bytes end too early"),
        (&[0x10], "the bytes end too early"),
        (&[0xff], "unknown code 0xff"),
    ] {
        assert_eq!(decode_key::<Any>(bytes).unwrap_err().to_string(), reason, "{bytes:02x?}");
    }
}
