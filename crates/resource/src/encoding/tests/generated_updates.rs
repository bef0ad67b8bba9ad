//! Checks the rule for unknown fields on random combinations of types and edits.
//!
//! Serde's derived code only exists at compile time, so we generate a type by choosing one of several derived
//! shapes for each part of the value. Every struct has a unique `id`. A newer release has added the field
//! `extra` to most of them and set it to that ID, which shows where each unknown field came from.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::RngExt as _;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::unknown_fields::sealed;
use crate::encoding::{Any, Encoder, Original, decode_value, encode_value};

macro_rules! types {
    ($($item:item)*) => {
        $(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)*
    };
}

type Child = Box<Part>;

types! {
    enum Part {
        Number(u32),
        List(Vec<Part>),
        Map(BTreeMap<String, Part>),
        Sparse { id: u32, child: Child, #[serde(skip_serializing_if = "Option::is_none")] note: Option<u32> },
        Renamed { id: u32, #[serde(alias = "former")] child: Child },
        Sealed { id: u32, child: Child, #[serde(with = "sealed")] secret: u32 },
        Located { id: u32, child: Child, #[serde(flatten)] address: Option<Address> },
        Colored { id: u32, child: Child, #[serde(flatten)] color: Color },
        Internal(Internal),
        Adjacent(Adjacent),
        Untagged(Untagged),
        Migrated(Migrated),
    }
    struct Address { street: u32 }
    #[serde(tag = "color")] enum Color { Red, Blue }
    #[serde(tag = "type")] enum Internal { A { id: u32, child: Child }, B { id: u32, child: Child } }
    #[serde(tag = "t", content = "c")]
    enum Adjacent { A { id: u32, child: Child }, B { id: u32, child: Child } }
    #[serde(untagged)] enum Untagged { A { id: u32, child: Child, more: u32 }, B { id: u32, child: Child } }
    #[serde(from = "Record", into = "Record")] struct Migrated { id: u32, child: Child, was_old: bool }
    #[serde(tag = "version")]
    enum Record { V1 { id: u32, child: Child, card: u32 }, V2 { id: u32, child: Child, was_old: bool } }
}

impl From<Record> for Migrated {
    fn from(record: Record) -> Self {
        match record {
            Record::V1 { id, child, .. } => Migrated { id, child, was_old: true },
            Record::V2 { id, child, was_old } => Migrated { id, child, was_old },
        }
    }
}

impl From<Migrated> for Record {
    fn from(Migrated { id, child, was_old }: Migrated) -> Self {
        Record::V2 { id, child, was_old }
    }
}

struct Generator {
    random: TestRng,
    last_id: u32,
    /// Whether the edits include one that the client may be unable to follow.
    may_fail: bool,
}

fn has_extra(id: u32) -> bool {
    !id.is_multiple_of(3)
}

impl Generator {
    fn chance(&mut self) -> bool {
        self.random.random_ratio(1, 4)
    }

    /// Returns a part as it is stored.
    fn part(&mut self, depth: u32) -> Json {
        self.last_id += 1;
        let (id, is_odd) = (self.last_id, self.random.random::<bool>());
        let shape = if depth == 0 { 0 } else { self.random.random_range(1..12) };
        let count = [0, self.random.random_range(0..4), 2].get(shape).copied().unwrap_or(1);
        let children = Vec::from_iter((0..count).map(|_| self.part(depth - 1)));
        let with = |mut fields: Json| {
            fields["id"] = id.into();
            fields[if shape == 4 && is_odd { "former" } else { "child" }] = children[0].clone();
            if has_extra(id) {
                fields["extra"] = id.into();
            }
            fields
        };
        let either = |odd: Json, even: Json| if is_odd { odd } else { even };
        let tag = if is_odd { "A" } else { "B" };
        match shape {
            0 => json!({"Number": id}),
            1 => json!({"List": children}),
            2 => json!({"Map": {"a": children[0], "b": children[1]}}),
            3 => json!({"Sparse": with(either(json!({"note": 1}), json!({"note": null})))}),
            4 => json!({"Renamed": with(json!({}))}),
            5 => json!({"Sealed": with(json!({"secret": [0, 7]}))}),
            6 => json!({"Located": with(either(json!({"street": 1}), json!({})))}),
            7 => json!({"Colored": with(json!({"color": "Red"}))}),
            8 => json!({"Internal": with(json!({"type": tag}))}),
            9 => json!({"Adjacent": {"t": tag, "c": with(json!({}))}}),
            10 => json!({"Untagged": with(either(json!({"more": 1}), json!({})))}),
            _ => {
                let (old, new) =
                    (json!({"version": "V1", "card": 1}), json!({"version": "V2", "was_old": false}));
                json!({"Migrated": with(either(old, new))})
            }
        }
    }

    /// Edits a part. Returns the IDs of the structs that should keep their unknown fields.
    fn edit(&mut self, part: &mut Part) -> Vec<u32> {
        let is_edited = self.chance();
        if self.chance() && self.chance() {
            *part = Part::Number(0);
        }
        let (id, child, is_gone) = match part {
            Part::Number(number) => {
                *number += u32::from(is_edited);
                return Vec::new();
            }
            Part::List(items) => return self.edit_list(items),
            Part::Map(entries) => {
                entries.retain(|key, _| !is_edited || key == "a");
                return entries.values_mut().flat_map(|part| self.edit(part)).collect();
            }
            Part::Sparse { id, child, note } => {
                *note = note.xor(is_edited.then_some(2));
                (id, child, false)
            }
            Part::Located { id, child, address } => {
                *address = address.take().xor(is_edited.then_some(Address { street: 2 }));
                (id, child, false)
            }
            Part::Colored { id, child, color } => {
                *color = if is_edited { Color::Blue } else { Color::Red };
                self.may_fail |= is_edited && has_extra(*id);
                (id, child, false)
            }
            Part::Renamed { id, child } | Part::Sealed { id, child, .. } => (id, child, false),
            Part::Migrated(Migrated { id, child, was_old }) => (id, child, *was_old),
            _ if is_edited => {
                *part = other_variant(part.clone());
                return Vec::new();
            }
            Part::Internal(Internal::A { id, child } | Internal::B { id, child })
            | Part::Adjacent(Adjacent::A { id, child } | Adjacent::B { id, child })
            | Part::Untagged(Untagged::A { id, child, .. } | Untagged::B { id, child }) => (id, child, false),
        };
        let kept = self.edit(child).into_iter().chain([*id]);
        kept.filter(|_| !is_gone).collect()
    }

    fn edit_list(&mut self, items: &mut Vec<Part>) -> Vec<u32> {
        self.may_fail |= format!("{items:?}").contains("Sealed");
        if self.chance() {
            items.pop();
        }
        let mut kept = Vec::new();
        for item in items.iter_mut() {
            let before = item.clone();
            kept.extend(self.edit(item).into_iter().filter(|_| *item == before));
        }
        if self.chance() {
            items.reverse();
        }
        if self.chance() {
            items.insert(0, Part::Number(0));
        }
        kept
    }
}

fn other_variant(part: Part) -> Part {
    match part {
        Part::Internal(Internal::A { id, child }) => Part::Internal(Internal::B { id, child }),
        Part::Internal(Internal::B { id, child }) => Part::Internal(Internal::A { id, child }),
        Part::Adjacent(Adjacent::A { id, child }) => Part::Adjacent(Adjacent::B { id, child }),
        Part::Adjacent(Adjacent::B { id, child }) => Part::Adjacent(Adjacent::A { id, child }),
        Part::Untagged(Untagged::A { id, child, .. }) => Part::Untagged(Untagged::B { id, child }),
        Part::Untagged(Untagged::B { id, child }) => Part::Untagged(Untagged::A { id, child, more: 2 }),
        other => other,
    }
}

/// Removes the unknown fields and the nonces from `json`. Adds the ID of each unknown field to `extras`.
fn strip(json: &mut Json, extras: &mut BTreeSet<u32>) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(|item| strip(item, extras)),
        Json::Object(fields) => {
            if let Some(extra) = fields.remove("extra") {
                assert_eq!(extra, fields["id"], "the field has moved to another struct");
                extras.insert(serde_json::from_value(extra).unwrap());
            }
            if let Some(secret) = fields.get_mut("secret") {
                secret[0].take();
            }
            fields.values_mut().for_each(|field| strip(field, extras));
        }
        _ => {}
    }
}

#[test]
fn an_update_stores_what_was_written_and_the_ignored_fields_whose_struct_remains() {
    let mut failures = 0;
    for seed in 0..1_000_u32 {
        let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(8));
        let mut generator = Generator { random, last_id: 0, may_fail: false };
        let stored = generator.part(1 + seed % 4);
        let bytes = encode_value(&stored).unwrap();
        let mut value: Part = decode_value(&bytes).unwrap();
        let expected =
            BTreeSet::from_iter(generator.edit(&mut value).into_iter().filter(|id| has_extra(*id)));
        let context = format!("seed {seed}: {stored} became {value:?}");
        match Encoder::UNLIMITED.value_replacing::<Part, _>(&value, Original::new::<Part>(&bytes).as_ref()) {
            Ok(written) => {
                assert_eq!(decode_value::<Part>(&written).as_ref(), Ok(&value), "{context}");
                let mut written = serde_json::to_value(decode_value::<Any>(&written).unwrap()).unwrap();
                let (mut plain, mut extras) = (serde_json::to_value(&value).unwrap(), BTreeSet::new());
                strip(&mut written, &mut extras);
                strip(&mut plain, &mut extras);
                assert_eq!((written, extras), (plain, expected), "{context}");
            }
            Err(error) => {
                assert!(generator.may_fail && error.to_string().contains("`extra`"), "{error}; {context}");
                failures += 1;
            }
        }
    }
    assert!((1..150).contains(&failures), "{failures} updates failed");
}
