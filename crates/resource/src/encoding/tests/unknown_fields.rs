//! Tests which fields are reported as erased when an application writes back a value that another release
//! stored.

use std::collections::{BTreeMap, HashMap};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::encoding::unknown_fields::erased_names;
use crate::encoding::{Any, decode_value, encode_readable_value, encode_value, without_unknown_fields};

macro_rules! types {
    ($($item:item)*) => {
        $(#[derive(Serialize, Deserialize)] $item)*
    };
}

types! {
    struct User { age: u32 }
    struct Team { lead: Option<User>, #[serde(default)] members: Vec<User> }
    struct Flattened { id: u32, #[serde(flatten)] user: User }
    struct Preserving { age: u32, #[serde(flatten)] unknown: BTreeMap<String, Any> }
    struct Renamed { #[serde(alias = "boss")] lead: User, #[serde(alias = "title")] name: String }
    struct RenamedAny { #[serde(alias = "old")] new: Json }
    struct Sparse {
        #[serde(default, skip_serializing_if = "Vec::is_empty")] tags: Vec<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<String>,
    }
    enum External { A { age: u32 }, #[serde(alias = "Old")] B(User) }
    #[serde(tag = "type")] enum Internal { A { age: u32 }, B { note: u32 } }
    #[serde(tag = "t", content = "c")] enum Adjacent { A(User) }
    #[serde(untagged)] enum Untagged { Renamed(Renamed), User(User), Other {} }
}

/// Asserts which fields are reported when `change` updates `stored` as a `T`.
#[track_caller]
fn update<T: Serialize + DeserializeOwned>(stored: Json, change: impl FnOnce(&mut T), expected: &[&str]) {
    let stored = encode_value(&stored).unwrap();
    let mut value: T = decode_value(&stored).unwrap();
    change(&mut value);
    let written = encode_value(&value).unwrap();
    assert_eq!(erased_names(&stored, &written, without_unknown_fields::<T>), expected);
}

#[track_caller]
fn erases<T: Serialize + DeserializeOwned>(stored: Json, expected: &[&str]) {
    update::<T>(stored, |_| (), expected);
}

#[test]
fn unknown_fields_are_found_in_every_shape() {
    let user = json!({"age": 1, "email": "e"});
    erases::<User>(json!({"age": 1, "email": "e", "admin": false}), &["admin", "email"]);
    erases::<Team>(json!({"lead": user}), &["email"]);
    erases::<Team>(json!({"members": [{"age": 2}, user]}), &["email"]);
    erases::<(u8, User)>(json!([1, user]), &["email"]);
    erases::<BTreeMap<u32, User>>(json!({"5": user}), &["email"]);
    erases::<Flattened>(json!({"id": 1, "age": 1, "email": "e"}), &["email"]);
    erases::<Renamed>(json!({"boss": user, "title": "t"}), &["email"]);
    erases::<External>(json!({"A": user}), &["email"]);
    erases::<External>(json!({"Old": user}), &["email"]);
    erases::<Internal>(json!({"type": "A", "age": 1, "email": "e"}), &["email"]);
    erases::<Adjacent>(json!({"t": "A", "c": user}), &["email"]);
    erases::<Untagged>(user, &["email"]);
    let one_variant_has_it = json!([{"type": "B", "note": 1}, {"type": "A", "age": 1, "note": 1}]);
    erases::<Vec<Internal>>(one_variant_has_it, &["note"]);
}

#[test]
fn map_keys_are_never_reported() {
    let user = json!({"age": 1, "devices": {"secret": {"model": "m"}}});
    let users: Json = (0..1_000).map(|id| (format!("user-{id}"), user.clone())).collect();
    erases::<HashMap<String, User>>(users, &["devices"]);
}

#[test]
fn nothing_is_reported_if_nothing_is_lost() {
    erases::<User>(json!({"age": 1, "email": null}), &[]);
    erases::<Team>(json!({}), &[]);
    erases::<Renamed>(json!({"boss": {"age": 1}, "title": "t"}), &[]);
    erases::<RenamedAny>(json!({"old": ["a", {"b": 1}]}), &[]);
    erases::<Untagged>(json!({"boss": {"age": 1}, "title": "t"}), &[]);
    erases::<External>(json!({"Old": {"age": 1}}), &[]);
    erases::<Sparse>(json!({"tags": [], "note": null}), &[]);
    erases::<BTreeMap<u32, String>>(json!({"5": "five"}), &[]);
    erases::<Preserving>(json!({"age": 1, "email": {"home": "e"}}), &[]);
}

#[test]
fn what_the_caller_removes_is_not_reported() {
    update(json!({"tags": ["a"], "note": "n"}), |it| *it = Sparse { tags: vec![], note: None }, &[]);
    update(json!({"a": 1, "b": 2}), HashMap::<String, u32>::clear, &[]);
    update(json!({"members": [{"age": 1}]}), |team: &mut Team| team.members.clear(), &[]);
    update(json!({"lead": {"age": 1, "email": "e"}}), |team: &mut Team| team.lead = None, &[]);
    update(json!({"A": {"age": 1, "email": "e"}}), |it| *it = External::B(User { age: 1 }), &[]);
    update(json!({"lead": {"age": 1}, "name": "n"}), |team: &mut Team| team.lead = None, &["name"]);
}

#[test]
fn an_ordinary_update_is_not_decoded_again() {
    let stored = encode_value(&json!({"a": 1, "b": [{"c": "short"}]})).unwrap();
    let written = Any::Map(vec![
        (Any::Text("b".into()), decode_value(&encode_value(&json!([{"c": "longer"}])).unwrap()).unwrap()),
        (Any::Text("a".into()), Any::Unsigned(1_000)),
    ]);
    assert!(erased_names(&stored, &encode_value(&written).unwrap(), |_| panic!("decoded")).is_empty());
}

#[test]
fn invalid_bytes_are_not_reported() {
    let written = encode_value(&User { age: 1 }).unwrap();
    for stored in [&[][..], &[0x81], &[0xdf, 0xff, 0xff, 0xff, 0xff], &vec![0x91; 100_000]] {
        assert!(erased_names(stored, &written, without_unknown_fields::<User>).is_empty());
    }
}

/// The guide recommends this pattern, and states its limit.
#[test]
fn a_flattened_map_preserves_everything_but_huge_integers() {
    types! {
        struct Newer<T> { age: u32, added: T }
    }
    let added = (Some(None::<u8>), bytes::Bytes::from("ab"), BTreeMap::from([(-5, 0.5f32)]), u64::MAX);
    let stored = encode_value(&Newer { age: 1, added: added.clone() }).unwrap();
    let written = encode_readable_value::<Preserving, Preserving>(&decode_value(&stored).unwrap()).unwrap();
    assert_eq!(decode_value(&written).map(|newer: Newer<_>| newer.added), Ok(added));

    let huge = encode_value(&Newer { age: 1, added: u128::MAX }).unwrap();
    assert!(decode_value::<Preserving>(&huge).is_err());
}
