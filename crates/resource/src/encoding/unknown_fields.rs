//! Carries the stored fields that an application's type doesn't have over to the value that it writes back.
//!
//! Serde doesn't report the fields that it ignores. Watching for `deserialize_ignored_any` would miss
//! flattened structs and internally tagged or untagged enums, which buffer their input. This module therefore
//! compares three encoded values:
//!
//! - The *stored* value is the one that the application read.
//! - The *known* value is the stored one, decoded as the application's type and encoded again.
//! - The *written* value is the one that the application wants to store.
//!
//! Usually the stored and the known value are equal, and there is nothing more to do. Otherwise, a field that
//! only the stored value has is a candidate, provided that the written value still has the struct around it.
//!
//! A known field can also be missing from the known value, because of `alias` or `skip_serializing_if`. To
//! tell the two apart, we *probe*: we add the field twice and decode the result. Serde rejects a duplicate of
//! a field that it knows, so only an unknown field makes no difference. One probe tests all candidates, and
//! we only split them up if it fails.
//!
//! An unknown field may be the new name of a field that the application knows, and a newer release would
//! reject a value that has both names. We can't probe that release's type. A struct that receives unknown
//! fields therefore omits the fields that weren't stored and still have their defaults.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{EncodingError, Result};
use super::list_items::same_items;
use super::shape::{Role, hash};
use super::tree::{Content, Edit, Entry, Node};
use super::value::Value;
use super::{Encoder, decode_value, serializer};

/// Decodes a value as the application's type and encodes it again, with [labels](super::shape) if the flag is
/// set. Returns `None` if either step fails.
type RoundTrip = fn(&[u8], bool) -> Option<Bytes>;

fn round_trip<T: Serialize + DeserializeOwned>(bytes: &[u8], has_labels: bool) -> Option<Bytes> {
    serializer::encode_unlimited(&decode_value::<T>(bytes).ok()?, has_labels).ok()
}

/// A name that no enum has a variant for.
static NO_VARIANT: LazyLock<Node<'static>> =
    LazyLock::new(|| Node::parse(b"\xb1atomix no variant").expect("this is a valid string"));

/// A stored value that the application has read, and may write back.
#[doc(hidden)]
#[derive(Clone)]
pub struct Original {
    stored: Bytes,
    round_trip: RoundTrip,
}

impl Original {
    /// Describes a value that was read as a `T`. Returns `None` if the value can't contain any fields.
    #[must_use]
    pub fn new<T: Serialize + DeserializeOwned>(stored: &Bytes) -> Option<Self> {
        Value::starts_with_group(stored)
            .then(|| Original { stored: stored.clone(), round_trip: round_trip::<T> })
    }

    /// Treats this value as one that the application wrote without reading the value that it replaces.
    /// Returns it with the unknown fields of `stored`.
    pub(crate) fn replacing(&self, stored: &Bytes) -> Bytes {
        let Original { stored: written, round_trip } = self;
        // Only decoding can give us the labels, and it must not change what the application wrote.
        let digest = |bytes: &[u8]| Node::parse(bytes).map(|node| node.digest);
        let labeled = || round_trip(written, true).filter(|labeled| digest(labeled) == digest(written));
        let original = Original { stored: stored.clone(), round_trip: *round_trip };
        original.carry(&labeled, *round_trip).map_or_else(|| written.clone(), Bytes::from)
    }

    /// Returns the written value with the unknown fields, or `None` if there are none. `labeled` encodes the
    /// written value, and `round_trip` belongs to the type that it is written as.
    fn carry(&self, labeled: &dyn Fn() -> Option<Bytes>, round_trip: RoundTrip) -> Option<Vec<u8>> {
        if (self.round_trip)(&self.stored, false)? == self.stored {
            return None;
        }
        let (known, written) = ((self.round_trip)(&self.stored, true)?, labeled()?);
        let stored = Prober::new(&self.stored, self.round_trip)?;
        let known = Prober::new(&known, self.round_trip)?;
        let written = Prober::new(&written, round_trip)?;
        let mut search = Search {
            stored: &stored,
            known: &known,
            written: &written,
            candidates: Vec::new(),
            defaults: Vec::new(),
            answers: BTreeMap::new(),
        };
        search.compare([&stored.root, &known.root, &written.root], 0);
        let Search { candidates, mut defaults, .. } = search;
        let mut edits = written.ignored(candidates);
        let extended = BTreeSet::from_iter(edits.iter().filter_map(|edit| match edit {
            Edit::Add { map, .. } => Some(map.address()),
            _ => None,
        }));
        defaults.retain(
            |(_, edit)| matches!(edit, Edit::Remove { map, .. } if extended.contains(&map.address())),
        );
        edits.extend(written.ignored(defaults));
        // The application must read back exactly what it wrote, whatever its `Deserialize` does.
        (!edits.is_empty() && written.ignores(edits.iter().copied())).then(|| written.root.edited(edits))
    }
}

impl fmt::Debug for Original {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Original({} bytes)", self.stored.len())
    }
}

impl Encoder {
    /// Like [`Encoder::readable_value`], but adds the fields of `original` that the application doesn't know.
    ///
    /// # Errors
    /// Fails if the value is too large with those fields, and in the same cases as `readable_value`.
    #[doc(hidden)]
    pub fn value_replacing<T, Q>(self, value: &Q, original: Option<&Original>) -> Result<Bytes>
    where
        T: Serialize + DeserializeOwned,
        Q: Serialize + ?Sized,
    {
        let written = self.readable_value::<T, Q>(value)?;
        let labeled = || serializer::encode_unlimited(value, true).ok();
        match original.and_then(|original| original.carry(&labeled, round_trip::<T>)) {
            Some(whole) if whole.len() > self.max => Err(EncodingError::too_large(whole.len(), self.max)),
            Some(whole) => Ok(whole.into()),
            None => Ok(written),
        }
    }
}

/// Identifies a place in the application's type by a hash of the fields and variants that lead to it. All
/// parts of a collection have the same path, so the number of probes doesn't grow with its length.
type Path = u64;

/// An edit to the written value, which we make if the application's type ignores it.
type Candidate<'a> = (Path, Edit<'a>);

/// Tests whether the application's type notices edits to a value.
struct Prober<'a> {
    root: Node<'a>,
    round_trip: RoundTrip,
    /// The digest of what the application reads without any edits.
    unedited: OnceCell<Option<u64>>,
}

impl<'a> Prober<'a> {
    fn new(bytes: &'a [u8], round_trip: RoundTrip) -> Option<Self> {
        Some(Prober { root: Node::parse(bytes)?, round_trip, unedited: OnceCell::new() })
    }

    /// Returns the digest of what the application reads from the edited value.
    fn read(&self, edits: impl IntoIterator<Item = Edit<'a>>) -> Option<u64> {
        Some(Node::parse(&(self.round_trip)(&self.root.edited(edits), false)?)?.digest)
    }

    fn ignores(&self, edits: impl IntoIterator<Item = Edit<'a>>) -> bool {
        let unedited = *self.unedited.get_or_init(|| self.read([]));
        unedited.is_some() && self.read(edits) == unedited
    }

    /// Returns the candidates that the type ignores.
    fn ignored(&self, mut candidates: Vec<Candidate<'a>>) -> Vec<Edit<'a>> {
        candidates.sort_by_key(|(path, _)| *path);
        let mut edits = Vec::new();
        self.select_ignored(&Vec::from_iter(candidates.chunk_by(|a, b| a.0 == b.0)), &mut edits);
        edits
    }

    /// Appends the candidates that the type ignores to `edits`. Each group has the candidates of one path.
    fn select_ignored(&self, groups: &[&[Candidate<'a>]], edits: &mut Vec<Edit<'a>>) {
        let all = groups.iter().copied().flatten().map(|(_, edit)| *edit);
        let doubled = all.clone().map(|edit| match edit {
            Edit::Add { map, entry } => Edit::AddTwice { map, entry },
            other => other,
        });
        if groups.is_empty() || self.ignores(doubled) {
            edits.extend(all);
        } else if groups.len() > 1 {
            let (first, second) = groups.split_at(groups.len() / 2);
            self.select_ignored(first, edits);
            self.select_ignored(second, edits);
        }
    }
}

/// Walks the three values together, and collects the candidates.
struct Search<'a> {
    stored: &'a Prober<'a>,
    known: &'a Prober<'a>,
    written: &'a Prober<'a>,
    /// The edits that would restore something that the written value lacks.
    candidates: Vec<Candidate<'a>>,
    /// The edits that would remove a field that wasn't stored, and that the application didn't change.
    defaults: Vec<Candidate<'a>>,
    /// The results of earlier probes, by a hash of the question.
    answers: BTreeMap<u64, bool>,
}

impl<'a> Search<'a> {
    /// Compares the stored, known and written form of one part of the value.
    fn compare(&mut self, nodes @ [stored, known, written]: [&'a Node<'a>; 3], path: Path) {
        if stored.digest == known.digest || known.shape != written.shape {
            return;
        }
        let path = hash((path, known.shape.tags));
        match (known.shape.role, nodes.map(|node| &node.content)) {
            (Role::Collection, [Content::List(stored), Content::List(known), Content::List(written)]) => {
                let items = same_items(stored, known, written, || self.keeps_order(nodes[0], nodes[1], path));
                items.into_iter().for_each(|item| self.compare(item, path));
            }
            (Role::Fixed, [Content::List(stored), Content::List(known), Content::List(written)])
                if stored.len() == known.len() && known.len() == written.len() =>
            {
                for (position, stored) in stored.iter().enumerate() {
                    self.compare([stored, &known[position], &written[position]], hash((path, position)));
                }
            }
            (Role::Collection, [Content::Map(stored), Content::Map(known), Content::Map(written)]) => {
                let (stored, written) = (by_name(stored), by_name(written));
                for known in known {
                    if let Some((stored, written)) = stored.get(&known.name).zip(written.get(&known.name)) {
                        self.compare([&stored.value, &known.value, &written.value], path);
                    }
                }
            }
            (Role::Fixed, [Content::Map(_), Content::Map(_), Content::Map(_)]) => {
                self.compare_structs(nodes, path)
            }
            // With `#[serde(other)]`, a type reads every unknown variant as the same one.
            (Role::Variant, _) if known.digest == written.digest => {
                let edit = Edit::Replace { old: written, new: &NO_VARIANT };
                if self.ask(path, |search| search.written.ignores([edit])) {
                    self.candidates.push((path, Edit::Replace { old: written, new: stored }));
                }
            }
            _ => {}
        }
    }

    fn compare_structs(&mut self, [stored, known, written]: [&'a Node<'a>; 3], path: Path) {
        let earlier = self.candidates.len();
        let missing = only_in(stored, known);
        let (in_stored, in_written) = (by_name(entries(stored)), by_name(entries(written)));
        for field in entries(known) {
            let Some(new) = in_written.get(&field.name) else { continue };
            let same_name = in_stored.get(&field.name).copied();
            let alias = || missing.iter().copied().find(|old| self.is_alias(stored, old, field, path));
            if let Some(old) = same_name.or_else(alias) {
                self.compare([&old.value, &field.value, &new.value], hash((path, field.place)));
            } else if field.value.digest == new.value.digest && !self.has_alias(stored, &missing, field, path)
            {
                self.defaults.push((hash((path, field.name)), Edit::Remove { map: written, entry: new }));
            }
        }
        for entry in missing.into_iter().filter(|entry| !in_written.contains_key(&entry.name)) {
            self.candidates.push((hash((path, entry.name)), Edit::Add { map: written, entry }));
        }
        if self.candidates.len() > earlier && self.is_other_variant(known, written, path) {
            self.candidates.truncate(earlier);
        }
    }

    /// Returns whether the entry `old` of the stored `map` is read as the known field `new`. We only need to
    /// know this for a field that can contain other fields.
    fn is_alias(&mut self, map: &'a Node<'a>, old: &'a Entry<'a>, new: &'a Entry<'a>, path: Path) -> bool {
        let is_group = |entry: &Entry<'_>| !matches!(entry.value.content, Content::Scalar(_));
        let is_read = |search: &Self| !search.stored.ignores([Edit::AddTwice { map, entry: old }]);
        let can_be_renamed =
            |search: &Self| search.stored.ignores([Edit::Replace { old: &old.key, new: &new.key }]);
        is_group(old)
            && is_group(new)
            && self.ask(hash((path, old.name, new.name)), |search| can_be_renamed(search) && is_read(search))
    }

    /// Returns whether the stored `map` has the known `field` under the name of one of its `missing` entries.
    /// Adding the field then makes it a duplicate.
    fn has_alias(
        &mut self,
        map: &'a Node<'a>,
        missing: &[&Entry<'a>],
        field: &'a Entry<'a>,
        path: Path,
    ) -> bool {
        missing.iter().filter(|old| old.value.digest == field.value.digest).any(|old| {
            let question = hash((path, "duplicate", old.name, field.name));
            self.ask(question, |search| !search.stored.ignores([Edit::Add { map, entry: field }]))
        })
    }

    /// Returns whether decoding a list keeps the order of its items, as a `Vec` does and a set doesn't.
    fn keeps_order(&mut self, stored: &'a Node<'a>, known: &'a Node<'a>, path: Path) -> bool {
        self.ask(hash((path, "order")), |search| {
            let reversed = search.known.root.edited([Edit::Reverse { list: known }]);
            search.stored.read([Edit::Reverse { list: stored }]) == Node::parse(&reversed).map(|it| it.digest)
        })
    }

    /// Returns whether two structs are different variants of an untagged enum. In that case, one of them has
    /// fields that the other one ignores, as opposed to fields that it merely skipped.
    fn is_other_variant(&mut self, known: &'a Node<'a>, written: &'a Node<'a>, path: Path) -> bool {
        let sides = [(self.written, written, known), (self.known, known, written)];
        sides.into_iter().enumerate().any(|(side, (prober, map, other))| {
            let lacking = only_in(other, map);
            let question = hash((path, side, Vec::from_iter(lacking.iter().map(|entry| entry.name))));
            let edits = lacking.iter().map(|entry| Edit::AddTwice { map, entry });
            !lacking.is_empty() && self.ask(question, |_| prober.ignores(edits))
        })
    }

    /// Runs `probe`, unless the same question was already answered.
    fn ask(&mut self, question: u64, probe: impl FnOnce(&Self) -> bool) -> bool {
        let answer = self.answers.get(&question).copied().unwrap_or_else(|| probe(self));
        self.answers.insert(question, answer);
        answer
    }
}

fn entries<'a>(map: &'a Node<'a>) -> &'a [Entry<'a>] {
    match &map.content {
        Content::Map(entries) => entries,
        _ => &[],
    }
}

fn by_name<'a>(entries: &'a [Entry<'a>]) -> BTreeMap<u64, &'a Entry<'a>> {
    entries.iter().map(|entry| (entry.name, entry)).collect()
}

/// Returns the entries of `map` whose keys `other` doesn't have.
fn only_in<'a>(map: &'a Node<'a>, other: &'a Node<'a>) -> Vec<&'a Entry<'a>> {
    let other = by_name(entries(other));
    entries(map).iter().filter(|entry| !other.contains_key(&entry.name)).collect()
}
