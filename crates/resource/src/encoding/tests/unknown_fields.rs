//! Tests which fields survive when an application writes back a value that another release stored.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value as Json, json};

use crate::encoding::{Any, Encoder, Original, decode_value, encode_value};

macro_rules! types {
    ($($item:item)*) => {
        $(#[derive(Serialize, Deserialize)] $item)*
    };
}

types! {
    #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)] struct User { age: u32 }
    struct Team { lead: Option<User>, #[serde(default)] deputy: User }
    struct Flattened { id: u32, #[serde(flatten)] user: User }
    struct FlattenedEnum { id: u32, #[serde(flatten)] kind: External }
    struct Open { lead: User, #[serde(flatten)] rest: HashMap<String, u32> }
    struct Renamed { #[serde(alias = "boss")] lead: User, #[serde(alias = "vice")] deputy: User }
    struct RenamedScalar { #[serde(default, alias = "years")] age: u32 }
    struct Sparse {
        #[serde(default, skip_serializing_if = "Vec::is_empty")] tags: Vec<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<String>,
        #[serde(default, skip_serializing)] #[expect(dead_code, reason = "it is only read")] obsolete: u32,
    }
    struct Ticket { state: State, title: String }
    enum State { Open, #[serde(alias = "Shut")] Closed, #[serde(other)] Other }
    enum External { A { age: u32 }, #[serde(alias = "Old")] B(User) }
    #[serde(tag = "type")] enum Internal { A { age: u32 }, B { age: u32 }, C(User), D(Flattened), #[serde(other)] Other }
    #[serde(tag = "t", content = "c")] enum Adjacent { A(User), B(User) }
    #[serde(untagged)] enum Untagged { Pair { lead: User, deputy: User }, Single { lead: User }, User(User) }
}

const TWO: User = User { age: 2 };

fn written<T: Serialize + DeserializeOwned>(stored: &Bytes, change: impl FnOnce(&mut T)) -> Bytes {
    let mut value: T = decode_value(stored).unwrap();
    change(&mut value);
    Encoder::UNLIMITED.value_replacing::<T, T>(&value, Original::new::<T>(stored).as_ref()).unwrap()
}

/// Asserts what is stored after `change` updates `stored` as a `T`.
#[track_caller]
fn update<T: Serialize + DeserializeOwned>(stored: &Json, change: impl FnOnce(&mut T), expected: Json) {
    let written: Any = decode_value(&written(&encode_value(stored).unwrap(), change)).unwrap();
    assert_eq!(serde_json::to_value(&written).unwrap(), expected);
    assert_eq!(written.to_string().len(), expected.to_string().len(), "a key is repeated in {written}");
}

/// Asserts that the update fails, because it is unclear whether to keep `email`.
#[track_caller]
fn undecided<T: Serialize + DeserializeOwned>(stored: &Json, change: impl FnOnce(&mut T)) {
    let stored = encode_value(stored).unwrap();
    let mut value: T = decode_value(&stored).unwrap();
    change(&mut value);
    let outcome = Encoder::UNLIMITED.value_replacing::<T, T>(&value, Original::new::<T>(&stored).as_ref());
    let error = outcome.unwrap_err().not_sent();
    assert!(error.is_not_done() && error.to_string().contains("`email`; use `put`"), "{error}");
}

/// Encodes a number with a new nonce each time, as a cipher does.
pub(super) mod sealed {
    use super::*;

    thread_local!(static NONCE: Cell<u32> = const { Cell::new(1) });

    pub(in super::super) fn serialize<S: Serializer>(number: &u32, serializer: S) -> Result<S::Ok, S::Error> {
        (NONCE.replace(NONCE.get() + 1), number).serialize(serializer)
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
        Ok(<(u32, u32)>::deserialize(deserializer)?.1)
    }
}

/// Returns a user as a newer release stores it.
fn user(age: u32, email: &str) -> Json {
    json!({"age": age, "email": email})
}

#[test]
fn unknown_fields_survive_in_every_shape() {
    let (old, new) = (user(1, "e"), user(2, "e"));
    let rich = |age| json!({"age": age, "none": null, "devices": {"phone": [1, {"a": true}]}});
    update(&rich(1), |it| *it = TWO, rich(2));
    let team = |lead| json!({"lead": lead, "deputy": user(5, "d"), "name": "n"});
    update(&team(&old), |it: &mut Team| it.lead = Some(TWO), team(&new));
    update(&json!([1, old]), |it| *it = (7_u8, TWO), json!([7, new]));
    update(
        &json!({"5": old}),
        |it| *it = BTreeMap::from([(5_u32, TWO), (6, TWO)]),
        json!({"5": new, "6": TWO}),
    );
    let flat = |age| json!({"id": 1, "age": age, "email": "e"});
    update(&flat(1), |it: &mut Flattened| it.user = TWO, flat(2));
    let open = |lead| json!({"lead": lead, "a": 1, "b": 2, "c": 3, "d": 4, "e": 5});
    update(&open(&old), |it: &mut Open| it.lead = TWO, open(&new));
    update(&json!({"A": old}), |it| *it = External::A { age: 2 }, json!({"A": new}));
    let tagged = |tag, age| json!({"type": tag, "age": age, "email": "e"});
    update(&tagged("A", 1), |it| *it = Internal::A { age: 2 }, tagged("A", 2));
    update(&tagged("C", 1), |it| *it = Internal::C(TWO), tagged("C", 2));
    update(&json!({"t": "A", "c": old}), |it| *it = Adjacent::A(TWO), json!({"t": "A", "c": new}));
    update(&old, |it| *it = Untagged::User(TWO), new);
}

#[test]
fn fields_survive_changes_that_only_look_like_another_variant() {
    let ticket = |state, title| json!({"state": state, "title": title, "due": 1});
    update(
        &ticket("Open", "a"),
        |it| *it = Ticket { state: State::Closed, title: "b".into() },
        ticket("Closed", "b"),
    );
    let change = |it: &mut Sparse| (it.tags, it.note) = (vec![], Some("n".into()));
    update(&json!({"tags": ["a"], "due": 1}), change, json!({"note": "n", "due": 1}));
    let change = |it: &mut FlattenedEnum| it.kind = External::B(TWO);
    update(&json!({"id": 1, "A": user(1, "e"), "due": 1}), change, json!({"id": 1, "B": TWO, "due": 1}));
}

#[test]
fn fields_never_cross_to_another_variant() {
    let old = user(1, "e");
    update(&json!({"A": old}), |it| *it = External::B(TWO), json!({"B": TWO}));
    let tagged = |tag| json!({"type": tag, "id": 1, "age": 1, "email": "e"});
    for tag in ["A", "C", "D"] {
        update(&tagged(tag), |it| *it = Internal::B { age: 1 }, json!({"type": "B", "age": 1}));
    }
    update(&json!({"t": "A", "c": old}), |it| *it = Adjacent::B(TWO), json!({"t": "B", "c": TWO}));
    let (single, pair) = (Untagged::Single { lead: TWO }, Untagged::Pair { lead: TWO, deputy: TWO });
    update(&json!({"lead": old, "due": 1}), |it| *it = pair, json!({"lead": TWO, "deputy": TWO}));
    update(&json!({"lead": old, "deputy": old, "due": 1}), |it| *it = single, json!({"lead": TWO}));
}

#[test]
fn an_unknown_variant_survives_until_it_is_replaced() {
    let ticket = |state, title| json!({"state": state, "title": title});
    update(&ticket("Parked", "a"), |it: &mut Ticket| it.title = "b".into(), ticket("Parked", "b"));
    update(&ticket("Parked", "a"), |it: &mut Ticket| it.state = State::Open, ticket("Open", "a"));
    update(&ticket("Shut", "a"), |_: &mut Ticket| (), ticket("Closed", "a"));
    let newer = json!({"type": "Z", "size": 1});
    update(
        &json!([newer]),
        |it: &mut Vec<_>| it.push(Internal::C(TWO)),
        json!([newer, {"type": "C", "age": 2}]),
    );
}

#[test]
fn what_the_application_removes_stays_removed() {
    let old = user(1, "e");
    update(
        &json!({"lead": old, "deputy": old}),
        |it: &mut Team| it.lead = None,
        json!({"lead": null, "deputy": old}),
    );
    update(
        &json!({"a": old, "b": old}),
        |it: &mut HashMap<String, User>| _ = it.remove("a"),
        json!({"b": old}),
    );
    update(&json!({"note": "n", "due": 1}), |it: &mut Sparse| it.note = None, json!({"due": 1}));
    update(
        &json!({"tags": [], "note": null, "obsolete": 1, "due": 1}),
        |_: &mut Sparse| (),
        json!({"due": 1}),
    );
    update(&json!({"a": 1, "b": {"c": 2}}), |it: &mut Json| *it = json!({"b": {}}), json!({"b": {}}));
}

#[test]
fn a_renamed_field_is_not_duplicated_and_keeps_what_it_contains() {
    for years in [0, 1] {
        update(
            &json!({"years": years, "due": 1}),
            |it: &mut RenamedScalar| it.age = 2,
            json!({"age": 2, "due": 1}),
        );
    }
    let stored = json!({"vice": user(1, "v"), "boss": user(1, "b"), "aide": user(1, "a")});
    let expected = json!({"deputy": user(1, "v"), "lead": user(2, "b"), "aide": user(1, "a")});
    update(&stored, |it: &mut Renamed| it.lead = TWO, expected);
    update(&json!({"Old": user(1, "e")}), |it| *it = External::B(TWO), json!({"B": user(2, "e")}));
    // An unknown field that resembles a missing one isn't its old name.
    let expected = json!({"aide": user(0, "a"), "deputy": TWO, "lead": null});
    update(&json!({"aide": user(0, "a")}), |it: &mut Team| it.deputy = TWO, expected);
}

#[test]
fn a_field_with_its_default_is_stored_beside_unknown_fields() {
    update(&json!({"due": 1}), |it: &mut RenamedScalar| it.age = 0, json!({"age": 0, "due": 1}));
}

#[test]
fn a_field_that_decoding_converts_is_not_kept() {
    types! {
        #[serde(from = "Layout")] struct Derived { digits: u64 }
        #[serde(untagged)] enum Layout { New { digits: u64 }, Old { card: u64 } }
        #[serde(from = "Json")] struct Handwritten { digits: u64 }
    }
    impl From<Layout> for Derived {
        fn from((Layout::New { digits } | Layout::Old { card: digits }): Layout) -> Self {
            Derived { digits: digits % 100 }
        }
    }
    impl From<Json> for Handwritten {
        fn from(json: Json) -> Self {
            Handwritten { digits: json["digits"].as_u64().or(json["card"].as_u64()).unwrap_or(0) % 100 }
        }
    }
    // The second record ignores the field that the first one converts.
    let stored = json!({"a": {"card": 1234, "due": 1}, "b": {"digits": 5, "card": 6}});
    let expected = json!({"a": {"digits": 34, "due": 1}, "b": {"digits": 5, "card": 6}});
    update(&stored, |_: &mut BTreeMap<String, Derived>| (), expected.clone());
    update(&stored, |_: &mut BTreeMap<String, Handwritten>| (), expected);
}

#[test]
fn a_struct_that_is_skipped_because_of_its_defaults_keeps_its_fields() {
    types! {
        struct Account<T: Default + PartialEq = User> {
            #[serde(default, skip_serializing_if = "is_default")] user: T,
        }
        struct Flat<T> { #[serde(flatten)] inner: T }
    }
    fn is_default<T: Default + PartialEq>(value: &T) -> bool {
        *value == T::default()
    }
    let account = |age| json!({"user": user(age, "e")});
    update(&account(0), |_: &mut Account| (), account(0));
    update(&account(0), |it: &mut Account| it.user = TWO, account(2));
    let two_fields = json!({"user": {"age": 0, "email": "e", "phone": {"a": 1}}});
    update(&two_fields, |_: &mut Account| (), two_fields.clone());

    undecided(&account(1), |it: &mut Account| it.user.age = 0);
    undecided(&account(1), |it: &mut Flat<Account>| it.inner.user.age = 0);
    undecided(&account(0), |_: &mut Flat<Account>| ());
    update(&account(0), |it: &mut Flat<Account>| it.inner.user = TWO, account(2));
    let address = json!({"address": {"city": "c"}});
    update(&json!({"user": {"age": 0}, "address": {"city": "c"}}), |_: &mut Flat<Account>| (), address);
    update(&json!({"user": TWO, "due": 1}), |it: &mut Account| it.user.age = 0, json!({"due": 1}));
    update(&account(1), |it: &mut Account<Option<User>>| it.user = None, json!({}));
    update(&account(1), |it: &mut Flat<Account<Option<User>>>| it.inner.user = None, json!({}));
    update(&account(1), |it: &mut Flat<Option<Account>>| it.inner = None, json!({}));
    update(&account(1), |it: &mut Flat<BTreeMap<String, User>>| it.inner.clear(), json!({}));
    update(&json!({"user": [user(1, "e")]}), |it: &mut Account<Vec<User>>| it.user.clear(), json!({}));
}

#[test]
fn a_skipped_option_is_never_brought_back() {
    types! {
        struct Account { #[serde(default, skip_serializing_if = "none_or_expired")] user: Option<User> }
    }
    #[allow(clippy::ref_option, clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn none_or_expired(user: &Option<User>) -> bool {
        user.is_none_or(|user| user.age > 1)
    }
    update(&json!({"user": TWO, "due": 1}), |it: &mut Account| it.user = None, json!({"due": 1}));
    undecided(&json!({"user": user(2, "e")}), |it: &mut Account| it.user = None);
}

#[test]
fn a_flattened_enum_only_casts_doubt_on_what_its_variant_may_contain() {
    types! {
        struct Order { customer: User, #[serde(flatten)] status: Status }
        #[serde(tag = "status")] enum Status { Open { clerk: User }, Paid { clerk: User } }
    }
    let order = |status, clerk| json!({"customer": user(1, "c"), "status": status, "clerk": clerk});
    let pay = |it: &mut Order| it.status = Status::Paid { clerk: TWO };
    update(&order("Open", json!(TWO)), pay, order("Paid", json!(TWO)));
    undecided(&order("Open", user(2, "e")), pay);
}

#[test]
fn a_field_that_may_have_moved_into_ciphertext_is_not_kept() {
    fn encrypt<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
        thread_local!(static NONCE: Cell<u32> = const { Cell::new(0) });
        let plain = text.rsplit(' ').next().unwrap();
        format!("{:08} {plain}", NONCE.replace(NONCE.get() + 1)).serialize(serializer)
    }
    types! {
        #[serde(from = "Json")] struct Lenient { #[serde(serialize_with = "encrypt")] secret: String }
        struct Derived { #[serde(default, serialize_with = "encrypt")] secret: String }
    }
    impl From<Json> for Lenient {
        fn from(json: Json) -> Self {
            Lenient { secret: json["secret"].as_str().or(json["email"].as_str()).unwrap_or_default().into() }
        }
    }
    fn keeps_email<T: Serialize + DeserializeOwned>(stored: &Json) -> bool {
        let written = written(&encode_value(stored).unwrap(), |_: &mut T| ());
        decode_value::<Json>(&written).unwrap()["email"] == "e"
    }
    undecided(&json!({"email": "e"}), |_: &mut Lenient| ());
    assert!(keeps_email::<Lenient>(&json!({"secret": "s", "email": "e"})));
    assert!(keeps_email::<Derived>(&json!({"email": "e"})));
}

#[test]
fn an_update_fails_if_a_field_has_no_certain_place() {
    types! {
        struct Shaped { id: u32, #[serde(flatten)] shape: Internal }
        struct Secret { #[serde(with = "sealed")] pin: u32 }
    }
    let stored = json!({"id": 1, "type": "A", "age": 1, "email": "e"});
    undecided(&stored, |it: &mut Shaped| it.shape = Internal::B { age: 1 });
    undecided(&json!([{"pin": [0, 1], "email": "e"}]), |_: &mut Vec<Secret>| ());
    // Without unknown fields, or without any doubt, the same types cause no error.
    let change = |it: &mut Shaped| it.shape = Internal::B { age: 1 };
    update(&json!({"id": 1, "type": "A", "age": 1}), change, json!({"id": 1, "type": "B", "age": 1}));
    written(&encode_value(&json!([{"pin": [0, 1]}])).unwrap(), |_: &mut Vec<Secret>| ());
    update(&json!([{"pin": [0, 1], "email": "e"}]), |it: &mut Vec<Secret>| it.clear(), json!([]));
}

#[test]
fn the_items_of_a_set_never_get_each_others_fields() {
    types! {
        #[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
        struct Item { #[serde(alias = "years")] age: u32, #[serde(default)] team: u32 }
    }
    let item = |name: &str, age, team| json!({name: age, "team": team, "email": format!("{age}@")});
    let stored = json!([item("years", 2, 0), item("years", 1, 0), item("years", 3, 1)]);
    undecided(&stored, |_: &mut BTreeSet<Item>| ());
    undecided(&stored, |_: &mut HashSet<Item>| ());
    update(&stored, |it: &mut BTreeSet<Item>| it.retain(|item| item.team == 1), json!([item("age", 3, 1)]));
    let in_list = json!([item("age", 2, 0), item("age", 1, 0), item("age", 3, 1)]);
    update(&stored, |_: &mut Vec<Item>| (), in_list);
}

#[test]
fn a_list_item_keeps_its_fields_only_if_it_is_the_same_item() {
    type List = Vec<User>;
    let [a, b, c] = [user(1, "a"), user(2, "b"), user(3, "c")];
    let list = json!([a, b, c]);
    update(&list, |it: &mut List| it.reverse(), json!([c, b, a]));
    update(&list, |it: &mut List| _ = it.remove(0), json!([b, c]));
    update(&list, |it: &mut List| it.insert(0, User { age: 9 }), json!([{"age": 9}, a, b, c]));
    update(&list, |it: &mut List| it[1].age = 9, json!([a, {"age": 9}, c]));
    undecided(&list, |it: &mut List| it[0] = TWO);
    update(&list, |it: &mut [User; 3]| it.swap(0, 2), json!([c, b, a]));
    update(&json!([a]), |it: &mut List| it[0] = TWO, json!([TWO]));

    let twin = user(2, "twin");
    update(&json!([b, twin]), |it: &mut List| it.push(TWO), json!([b, twin, TWO]));
    update(&json!([c, b, twin]), |it: &mut List| _ = it.remove(0), json!([b, twin]));
    undecided(&json!([b, twin, c]), |it: &mut List| _ = it.remove(0));
    undecided(&json!([b, twin, c]), |it: &mut List| it.rotate_left(1));
    undecided(&json!([b, twin, c]), |it: &mut List| it.reverse());
    update(&json!([b, twin, c]), |it: &mut List| it[2].age = 9, json!([b, twin, {"age": 9}]));
    update(&json!([b, twin]), |it: &mut List| it.insert(1, User { age: 9 }), json!([b, {"age": 9}, twin]));
    update(&json!([b, b, c]), |it: &mut List| it.reverse(), json!([c, b, b]));
    undecided(&json!([b, twin]), |_: &mut BTreeSet<User>| ());
    update(&json!([b, b, c]), |it: &mut List| _ = it.remove(0), json!([b, c]));

    // A set sorts its items when it is decoded.
    update(&json!([c, a, b]), |_: &mut BTreeSet<User>| (), json!([a, b, c]));
    update(&json!([c, a, b]), |it: &mut HashSet<User>| _ = it.remove(&TWO), json!([a, c]));
}

#[test]
fn unknown_fields_keep_their_exact_types() {
    types! {
        struct Newer<T> { age: u32, added: T }
    }
    let added = (Some(None::<u8>), Bytes::from("ab"), BTreeMap::from([(-5, 0.5f32)]), u128::MAX, f64::NAN);
    let stored = |age| encode_value(&Newer { age, added: &added }).unwrap();
    assert_eq!(written(&stored(1), |it| *it = TWO), stored(2));
}

#[test]
fn unknown_fields_count_toward_the_size_limit() {
    let stored = encode_value(&user(1, &"e".repeat(100))).unwrap();
    let error = Encoder::new(100).value_replacing::<User, _>(&TWO, Original::new::<User>(&stored).as_ref());
    assert!(error.unwrap_err().exceeding_length().is_some());
}

#[test]
fn a_value_that_the_type_cannot_read_is_replaced() {
    let deep = vec![0x91; 100_000];
    for stored in [&[0x81][..], &[0xdf, 0xff, 0xff, 0xff, 0xff], &deep, b"\x81\xa1x\x01"] {
        let original = Original::new::<User>(&Bytes::copy_from_slice(stored));
        assert_eq!(
            Encoder::UNLIMITED.value_replacing::<User, _>(&TWO, original.as_ref()),
            encode_value(&TWO)
        );
    }
}

#[test]
fn the_number_of_decodings_does_not_grow_with_the_value() {
    thread_local!(static DECODINGS: Cell<u32> = const { Cell::new(0) });

    #[derive(Serialize)]
    struct Counted<T>(T);

    impl<'de, T: Deserialize<'de>> Deserialize<'de> for Counted<T> {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            DECODINGS.set(DECODINGS.get() + 1);
            Deserialize::deserialize(deserializer).map(Counted)
        }
    }

    fn decodings<T: Serialize + DeserializeOwned>(length: u32, stored: &Json, expected: &Json) -> u32 {
        let all = |item: &Json| (0..length).map(|id| (id.to_string(), item.clone())).collect::<Json>();
        update(&all(stored), |_: &mut Counted<T>| DECODINGS.set(0), all(expected));
        DECODINGS.get()
    }

    fn is_constant<T: Serialize + DeserializeOwned>(stored: &Json, expected: &Json) {
        assert_eq!(decodings::<T>(100, stored, expected), decodings::<T>(1, stored, expected), "{stored}");
    }

    types! {
        struct Flat<T> { #[serde(flatten)] items: HashMap<String, T> }
    }
    type Map = BTreeMap<String, RenamedScalar>;
    // Every write is decoded once to check it. With nothing unknown, an update adds only one decoding.
    assert_eq!(decodings::<Map>(100, &json!({"age": 1}), &json!({"age": 1})), 2);
    let (aliased, renamed) = (json!({"years": 1, "due": 2}), json!({"age": 1, "due": 2}));
    is_constant::<Map>(&aliased, &renamed);
    is_constant::<Flat<RenamedScalar>>(&aliased, &renamed);
    is_constant::<Flat<Sparse>>(&json!({"note": null, "due": 2}), &json!({"due": 2}));
    is_constant::<Flat<State>>(&json!("Parked"), &json!("Parked"));
}

#[test]
fn fields_of_different_types_next_to_a_flattened_map_are_probed_separately() {
    types! {
        struct Mixed { a: RenamedScalar, b: User, #[serde(flatten)] rest: HashMap<String, u32> }
    }
    let b = json!({"age": 1, "years": 2});
    update(&json!({"a": {"years": 1}, "b": b}), |_: &mut Mixed| (), json!({"a": {"age": 1}, "b": b}));
}
