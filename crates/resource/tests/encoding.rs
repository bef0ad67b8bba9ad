//! Tests the encoding with random values of many types, which together use every serde attribute that affects
//! data.
//!
//! Each value must either survive a round trip or be rejected with a reason. To check more values, set
//! `ATOMIX_VALUES=100000`. To check different ones, set `ATOMIX_SEED`.

#![expect(clippy::disallowed_types, reason = "programs have hash maps in their values")]
#![expect(clippy::type_complexity, reason = "types are nested to test just that")]

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::fmt::{Debug, Display};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;
use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use atomix_resource::encoding::{decode_key, decode_value, encode_readable_key, encode_readable_value};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! types {
    ($($item:item)*) => {
        $(#[derive(Clone, Debug, PartialEq, Arbitrary, Serialize, Deserialize)] $item)*
    };
}

types! {
    struct Unit;
    struct Newtype(i64);
    struct Tuple(u8, Option<String>, i128);
    struct Plain { a: u32, b: String, c: Option<bool> }
    struct Nested { plain: Plain, list: Vec<Plain>, by_name: BTreeMap<String, Plain> }
    struct Generic<T> { one: T, more: Vec<T>, maybe: Option<T> }
    struct Options { one: Option<Option<u8>>, two: Option<()>, three: Option<Option<Option<Unit>>> }
    struct Numbers { a: u64, b: i64, c: u128, d: i128, e: u16, f: i8, g: NonZeroU16 }
    struct Floats { a: f32, b: f64, c: Vec<f64> }
    struct Bytes { a: Vec<u8>, b: [u8; 5], c: VecDeque<u8>, d: (u8, u8) }
    struct Maps { a: HashMap<u32, String>, b: BTreeMap<(u8, bool), i64>, c: HashMap<Letter, u8>, d: BTreeMap<char, ()> }
    struct Sets { a: HashSet<u32>, b: HashSet<u8>, c: BTreeSet<String>, d: Vec<HashSet<i16>> }
    struct Standard { a: Duration, b: IpAddr, c: Ipv4Addr, d: Ipv6Addr, e: Result<u8, String>, f: std::ops::Range<i32> }
    struct Boxed { a: Box<Plain>, b: Box<str>, #[arbitrary(with = owned)] c: Cow<'static, str>, }
    struct Lifeless(std::marker::PhantomData<u8>);

    #[derive(Eq, Hash, PartialOrd, Ord)]
    enum Letter { A, B, C }
    enum External { Unit, Newtype(Plain), Tuple(u8, String), Struct { x: i64, y: Option<u8> }, Deep(Box<Option<External>>) }
    #[serde(tag = "type")]
    enum Internal { Unit, Newtype(Plain), Struct { x: i64, list: Vec<u16> }, Map(BTreeMap<String, bool>) }
    #[serde(tag = "type", content = "content")]
    enum Adjacent { Unit, Newtype(f32), Tuple(u8, Letter), Struct { x: Option<i64> } }
    #[serde(untagged)]
    enum Untagged { Struct { x: i64, y: bool }, Pair(u8, bool), Flag(bool), Text(String) }
    enum Mixed { Tagged(u8), #[serde(untagged)] Other(String) }

    #[serde(rename = "Another", rename_all = "SCREAMING-KEBAB-CASE")]
    struct Renamed { first_field: u8, #[serde(rename = "")] second: u8, #[serde(rename = "ä \"\u{0}")] third: u8 }
    #[serde(rename_all(serialize = "camelCase", deserialize = "camelCase"))]
    struct BothRenamed { first_field: u8, second_field: u8 }
    #[serde(rename_all = "snake_case", rename_all_fields = "UPPERCASE")]
    enum RenamedVariants { FirstOne { field: u8 }, #[serde(rename = "2")] Second(u8), #[serde(alias = "Fourth")] Third }
    #[serde(deny_unknown_fields)]
    struct Strict { a: u8, #[serde(alias = "c")] b: u8 }
    #[serde(transparent)]
    struct Transparent { inner: Plain }
    #[serde(default)]
    struct Defaults { a: u8, b: String }
    #[serde(from = "(u8, String)", into = "(u8, String)")]
    struct Converted { number: u8, text: String }
    #[serde(try_from = "u8", into = "u8")]
    struct Tried(u8);
    #[serde(bound(serialize = "T: Display", deserialize = "T: std::str::FromStr"))]
    struct Bounded<T> { #[serde(with = "text")] value: T }
    #[serde(expecting = "two numbers")]
    struct Expecting { a: u8, b: u8 }

    struct Flat { id: u64, #[serde(flatten)] plain: Plain }
    struct FlatRest { id: u8, #[serde(flatten)] rest: BTreeMap<String, Option<i32>> }
    struct FlatHashed { id: u8, #[serde(flatten)] rest: HashMap<String, Letter> }
    struct FlatTwice { #[serde(flatten)] outer: Flat, #[serde(flatten)] other: Strings }
    struct Strings { name: String, tags: Vec<String> }
    struct FlatMaybe { id: u8, #[serde(flatten)] plain: Option<Strings> }
    struct FlatInternal { id: u8, #[serde(flatten)] kind: Internal }
    struct FlatExternal { id: u8, #[serde(flatten)] kind: External }
    struct FlatAdjacent { id: u8, #[serde(flatten)] kind: Adjacent }
    struct FlatNumbers { id: u8, #[serde(flatten)] numbers: SmallNumbers }
    struct SmallNumbers { a: u64, b: i64, c: f64, d: f32, e: char, f: u16 }
    struct FlatBytes { id: u8, #[serde(flatten)] bytes: Bytes }
    struct FlatAddress { id: u8, #[serde(flatten)] standard: Addresses }
    struct Addresses { a: IpAddr, b: Option<Ipv6Addr>, c: Duration }
    #[serde(tag = "type")]
    struct TaggedStruct { a: u8 }
    #[serde(tag = "kind")]
    enum InternalDeep { One { inner: Box<Internal>, map: HashMap<String, Vec<u8>> }, Two(Strings) }

    struct SkippedIf { #[serde(skip_serializing_if = "Option::is_none")] a: Option<u8>, #[serde(default, skip_serializing_if = "Vec::is_empty")] b: Vec<u8> }
    struct With { #[serde(with = "text")] a: u32, #[serde(with = "serde_bytes")] b: Vec<u8> }
    struct OneWay { #[serde(serialize_with = "text::serialize", deserialize_with = "text::deserialize")] a: i64 }
    enum WithVariant { #[serde(with = "text")] Text(u16), Plain(u16) }
    struct Getter { #[serde(with = "RemoteDef")] remote: Remote }
    struct Optional { #[serde(default = "seven")] a: u8 }
    struct Deep { deep: Vec<Vec<Option<Vec<Option<(Letter, Vec<External>)>>>>> }
    struct Tables { rows: Vec<(String, Vec<Option<f64>>)>, cells: BTreeMap<i32, BTreeMap<i32, Adjacent>> }
}

fn owned(random: &mut Unstructured<'_>) -> arbitrary::Result<Cow<'static, str>> {
    String::arbitrary(random).map(Cow::Owned)
}

fn seven() -> u8 {
    7
}

/// Types whose values do not read back in full.
trait Lossy {
    /// Returns the value that is read back.
    fn kept(&self) -> Self;
}

types! {
    struct Skipping { a: u8, #[serde(skip)] b: u8, #[serde(skip_serializing, default)] c: u8, #[serde(skip_deserializing)] d: u8 }
    enum SomeOther { A, B, #[serde(other)] Other }
    #[serde(untagged)]
    enum Shadowed { Any(u16), Small(u8), Text(String) }
}

impl Lossy for Skipping {
    fn kept(&self) -> Self {
        Skipping { a: self.a, b: 0, c: 0, d: 0 }
    }
}

impl Lossy for SomeOther {
    fn kept(&self) -> Self {
        self.clone()
    }
}

impl Lossy for Shadowed {
    fn kept(&self) -> Self {
        match self {
            Shadowed::Small(number) => Shadowed::Any((*number).into()),
            other => other.clone(),
        }
    }
}

impl Default for Defaults {
    fn default() -> Self {
        Defaults { a: 7, b: "b".into() }
    }
}

impl From<(u8, String)> for Converted {
    fn from((number, text): (u8, String)) -> Self {
        Converted { number, text }
    }
}

impl From<Converted> for (u8, String) {
    fn from(converted: Converted) -> Self {
        (converted.number, converted.text)
    }
}

impl TryFrom<u8> for Tried {
    type Error = String;

    fn try_from(number: u8) -> Result<Self, String> {
        if number < 200 { Ok(Tried(number)) } else { Err(format!("{number} is too large")) }
    }
}

impl From<Tried> for u8 {
    fn from(tried: Tried) -> Self {
        tried.0
    }
}

#[derive(Clone, Debug, PartialEq, Arbitrary)]
struct Remote {
    a: u8,
}

impl Remote {
    fn a(&self) -> u8 {
        self.a
    }
}

impl From<RemoteDef> for Remote {
    fn from(remote: RemoteDef) -> Self {
        Remote { a: remote.a }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Remote")]
struct RemoteDef {
    #[serde(getter = "Remote::a")]
    a: u8,
}

/// Serializes a value as text.
mod text {
    use std::str::FromStr;

    use super::*;

    pub(super) fn serialize<T: Display, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(super) fn deserialize<'de, T: FromStr, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(|_| serde::de::Error::custom(format!("{text:?} does not parse")))
    }
}

/// How many values of one type read back equal, and how many were refused for each reason.
#[derive(Default)]
struct Tally {
    equal: usize,
    refused: BTreeMap<String, usize>,
}

fn check<T>(
    values: usize,
    random: &mut Xoshiro256PlusPlus,
    kept: impl Fn(&T) -> T,
    tallies: &mut Vec<(&'static str, Tally)>,
) where
    T: for<'a> Arbitrary<'a> + Serialize + DeserializeOwned + PartialEq + Debug,
{
    let mut tally = Tally::default();
    for _ in 0..values {
        let value: T = std::iter::repeat_with(|| {
            let mut bytes = vec![0; random.random_range(0..600)];
            random.fill(&mut bytes[..]);
            T::arbitrary(&mut Unstructured::new(&bytes)).ok()
        })
        .find_map(|value| value)
        .expect("an endless sequence");
        let expected = kept(&value);
        // NaN is not equal to itself, but it is printed alike.
        let is_expected = |found: &T| *found == expected || format!("{found:?}") == format!("{expected:?}");
        let found = match encode_readable_value::<T, T>(&value) {
            Ok(bytes) => decode_value::<T>(&bytes).expect("a value that was checked"),
            Err(reason) => {
                *tally.refused.entry(reason.to_string()).or_default() += 1;
                continue;
            }
        };
        assert!(is_expected(&found), "{value:?} came back as {found:?}");
        tally.equal += 1;
        if let Ok(bytes) = encode_readable_key::<T, T>(&value) {
            let found: T = decode_key(&bytes).expect("a key that was checked");
            // Keys have no negative zero, so -0.0 reads back as 0.0.
            assert!(
                is_expected(&found) || format!("{value:?}").contains("-0.0"),
                "{value:?} came back as {found:?}"
            );
        }
    }
    tallies.push((std::any::type_name::<T>(), tally));
}

macro_rules! check_all {
    ($values:expr, $random:expr, $tallies:expr; $($type:ty),* $(,)?; lossy $($lossy:ty),* $(,)?) => {
        $(check::<$type>($values, $random, Clone::clone, $tallies);)*
        $(check::<$lossy>($values, $random, Lossy::kept, $tallies);)*
    };
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
fn values_read_back_equal_or_are_refused() {
    let random = &mut Xoshiro256PlusPlus::seed_from_u64(setting("ATOMIX_SEED", 1));
    let all = setting("ATOMIX_VALUES", 6_000);
    let values = usize::try_from(all / 60).expect("a number");
    let tallies = &mut Vec::new();
    check_all! {
        values, random, tallies;
        Unit, Newtype, Tuple, Plain, Nested, Generic<u8>, Generic<Generic<Option<Letter>>>, Options, Numbers, Floats, Bytes,
        Maps, Sets, Standard, Boxed, Lifeless, External, Internal, Adjacent, Untagged, Mixed, Renamed, BothRenamed,
        RenamedVariants, Strict, Transparent, Defaults, Converted, Tried, Bounded<u64>, Expecting, Flat, FlatRest, FlatHashed,
        FlatTwice, FlatMaybe, FlatInternal, FlatExternal, FlatAdjacent, FlatNumbers, FlatBytes, FlatAddress, TaggedStruct,
        InternalDeep, SkippedIf, With, OneWay, WithVariant, Getter, Optional, Deep, Tables, Vec<Internal>,
        HashMap<String, Flat>, Option<Untagged>, (Letter, Vec<Adjacent>), BTreeMap<Letter, Option<Internal>>, Vec<FlatRest>;
        lossy Skipping, SomeOther, Shadowed,
    }
    let mut equal = 0;
    for (name, tally) in tallies.iter() {
        equal += tally.equal;
        for (reason, count) in &tally.refused {
            println!("{count} of {values} values of {name} are refused: {reason}");
        }
    }
    println!("{equal} of {} values of {} types came back equal", values * tallies.len(), tallies.len());
    let flattened = tallies.iter().find(|(name, _)| name.ends_with("FlatHashed")).expect("it was tried");
    assert_eq!(flattened.1.refused, BTreeMap::new(), "the order of a hash map does not matter");
    assert!(tallies.len() >= 60 && equal * 10 > values * tallies.len() * 9, "too many are refused");
}

#[test]
fn one_key_with_two_values_is_refused() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Two {
        #[serde(flatten)]
        one: BTreeMap<String, u8>,
        #[serde(flatten)]
        other: BTreeMap<String, u8>,
    }
    let map = |value| BTreeMap::from([("key".to_owned(), value)]);
    let refused = encode_readable_value::<Two, _>(&Two { one: map(1), other: map(2) });
    assert!(refused.is_err(), "{refused:?}");
}
