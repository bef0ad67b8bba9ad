//! Walks the stored, known and written value together, to find what only the stored value has, and where it
//! belongs in the written one.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use super::list_items::{Fate, fates};
use super::probe::{Candidate, Prober};
use super::tree::{Content, Edit, Entry, Node};
use crate::encoding::shape::{Role, hash};

/// Identifies a place in the application's type by a hash of the fields and variants that lead to it. All
/// parts of a collection have the same path.
type Path = u64;

/// The stored, known and written form of one part of the value.
type Forms<'a> = [&'a Node<'a>; 3];

/// Returns the candidates whose surroundings are still there, or may be. `reader` turns the stored value into
/// the known one, and `writer` reads the written value. Without a `writer`, no candidate has a place.
pub(super) fn candidates<'a>(reader: &'a Prober<'a>, writer: Option<&'a Prober<'a>>) -> Vec<Candidate<'a>> {
    reader.find_unstable_parts();
    let mut search =
        Search { reader, writer: writer.unwrap_or(reader), found: Vec::new(), answers: BTreeMap::new() };
    match writer {
        Some(writer) => search.compare([reader.input, reader.output, writer.input], 0),
        None => search.doubt(reader.input, reader.output, 0),
    }
    search.found
}

struct Search<'a> {
    reader: &'a Prober<'a>,
    writer: &'a Prober<'a>,
    found: Vec<Candidate<'a>>,
    /// The results of earlier probes, by a hash of the question.
    answers: BTreeMap<u64, bool>,
}

impl<'a> Search<'a> {
    fn compare(&mut self, forms @ [stored, known, written]: Forms<'a>, path: Path) {
        let is_collection = known.role == Role::Collection;
        if stored.digest == known.digest || is_collection != (written.role == Role::Collection) {
            return;
        }
        match forms.map(|node| &node.content) {
            [Content::List(_), Content::List(_), Content::List(_)] if is_collection => {
                self.compare_lists(forms, path);
            }
            [Content::List(stored), Content::List(known), Content::List(written)]
                if stored.len() == known.len() && known.len() == written.len() =>
            {
                for (position, stored) in stored.iter().enumerate() {
                    self.compare([stored, &known[position], &written[position]], hash((path, position)));
                }
            }
            [Content::Map(_), Content::Map(known), Content::Map(_)] if is_collection => {
                let (stored, written) = (stored.by_name(), written.by_name());
                for known in known {
                    if let Some((stored, written)) = stored.get(&known.name).zip(written.get(&known.name)) {
                        self.compare([&stored.value, &known.value, &written.value], path);
                    }
                }
            }
            [Content::Map(_), Content::Map(_), Content::Map(_)] => self.compare_structs(forms, path),
            // With `#[serde(other)]`, a type reads every unknown variant as the same one.
            [_, Content::Scalar(_), _] if known.role != Role::Fixed && known.digest == written.digest => {
                self.found.push(Candidate {
                    group: hash((path, known.digest)),
                    name: stored.entries().first().map_or(stored, |variant| &variant.key),
                    probes: [Edit::Garble(stored); 2],
                    restore: Some(Edit::Replace { old: written, new: stored }),
                });
            }
            _ => {}
        }
    }

    fn compare_lists(&mut self, [stored, known, written]: Forms<'a>, path: Path) {
        let keeps_order = || self.keeps_order(stored, known, path);
        let mut known_names = None;
        for fate in fates(stored.items(), known.items(), written.items(), keeps_order) {
            match fate {
                Fate::Unchanged(forms) => self.compare(forms, path),
                Fate::Unclear(stored, known) => self.doubt(stored, known, path),
                Fate::Untraced(stored) => {
                    let names = known_names.get_or_insert_with(|| {
                        BTreeSet::from_iter(known.all_entries().iter().map(|(_, entry)| entry.name))
                    });
                    let unknown =
                        stored.all_entries().into_iter().filter(|(_, it)| !names.contains(&it.name));
                    self.found.extend(
                        unknown.map(|(map, entry)| stored_field(hash((path, "any")), map, entry, None)),
                    );
                }
            }
        }
    }

    /// Finds the candidates in a part that may or may not be in the written value.
    fn doubt(&mut self, stored: &'a Node<'a>, known: &'a Node<'a>, path: Path) {
        let earlier = self.found.len();
        self.compare([stored, known, known], path);
        self.found[earlier..].iter_mut().for_each(|candidate| candidate.restore = None);
    }

    fn compare_structs(&mut self, forms @ [stored, known, written]: Forms<'a>, path: Path) {
        let [in_stored, in_written] = [stored, written].map(Node::by_name);
        let is_flattened = known.role == Role::Flattened && written.role == Role::Flattened;
        let (earlier, missing) = (self.found.len(), stored.entries_not_in(known));
        let (mut path, mut is_other_content) = (path, false);
        // The number of candidates that precede the first changed tag, and so are outside its variant.
        let mut before_other_tag = None;
        for field in known.entries() {
            let new = in_written.get(&field.name).filter(|_| !is_other_content);
            let old = in_stored.get(&field.name).copied();
            is_other_content = false;
            if matches!(field.value.role, Role::InternalTag | Role::AdjacentTag) {
                path = hash((path, field.value.digest, old.map(|old| old.value.digest)));
                let is_other = new.is_some_and(|new| new.value.digest != field.value.digest)
                    || old.is_some_and(|old| self.is_converted(old, field, path));
                // The fields of an adjacently tagged variant are all in the entry that follows its tag.
                is_other_content = is_other && field.value.role == Role::AdjacentTag;
                if is_other && !(is_other_content && is_flattened) {
                    before_other_tag.get_or_insert(self.found.len());
                }
            }
            let alias = || missing.iter().copied().find(|old| self.is_alias(stored, old, field, path));
            let Some(old) = old.or_else(alias) else { continue };
            let place = hash((path, field.place));
            if let Some(new) = new {
                self.compare([&old.value, &field.value, &new.value], place);
            } else if !in_written.contains_key(&field.name) && self.is_newly_skipped(written, field, place) {
                self.doubt(&old.value, &field.value, place);
            }
        }
        self.find_missing(forms, path);
        if self.found.len() > earlier
            && (before_other_tag.is_some() || self.is_other_variant(forms, is_flattened, path))
        {
            if is_flattened {
                // The candidates may belong to a flattened enum's old variant, or to the struct around it.
                let unclear = &mut self.found[before_other_tag.unwrap_or(earlier)..];
                unclear.iter_mut().for_each(|candidate| candidate.restore = None);
            } else {
                self.found.truncate(earlier);
            }
        }
    }

    /// Finds the candidates among the fields that the stored struct has and the known one lacks.
    fn find_missing(&mut self, [stored, known, written]: Forms<'a>, path: Path) {
        // The variants of an untagged enum share a path, but a converted one gains fields.
        let gained = known.entries_not_in(stored);
        let place = hash((path, gained.iter().fold(0, |sum, entry| entry.name.wrapping_add(sum))));
        // Code that accepts duplicates may have moved a field into ciphertext, where no probe can see it.
        let may_hide_fields = gained
            .iter()
            .filter(|entry| !entry.value.is_stable())
            .any(|entry| self.accepts_twice(self.reader, stored, entry, hash((place, entry.name))));
        let (in_written, target) = (written.by_name(), (!may_hide_fields).then_some(written));
        for entry in stored.entries_not_in(known) {
            if let Some(new) = in_written.get(&entry.name) {
                self.compare([&entry.value, &new.value, &new.value], hash((path, new.place)));
            } else if known.skipped.contains(&entry.name) && !entry.value.entries().is_empty() {
                self.find_in_skipped(entry, Some(written), hash((place, entry.name)));
            } else if known.role == Role::Flattened
                && self.may_be_skipped(stored, entry, hash((place, entry.name)))
                && !gained.iter().any(|new| self.is_alias(stored, entry, new, path))
            {
                // The type may also never write this field, so keeping it could bring back removed data.
                self.find_in_skipped(entry, None, hash((place, entry.name)));
            } else {
                self.found.push(stored_field(place, stored, entry, target));
            }
        }
    }

    /// Finds the candidates in a stored struct that `skip_serializing_if` leaves out of the known and the
    /// written value. To keep one of them, we add the whole struct to `target`.
    fn find_in_skipped(&mut self, skipped: &'a Entry<'a>, target: Option<&'a Node<'a>>, path: Path) {
        // We can't see whether the application has cleared an `Option`.
        let is_optional = self.ignores(hash((path, "none")), [Edit::Clear(&skipped.value)]);
        for (position, (map, entry)) in skipped.value.all_entries().into_iter().enumerate() {
            self.found.push(Candidate {
                group: hash((path, position, entry.name)),
                name: &entry.key,
                probes: [Edit::AddTwice { map, entry }, Edit::Garble(&entry.value)],
                restore: target.filter(|_| !is_optional).map(|map| Edit::Add { map, entry: skipped }),
            });
        }
    }

    /// Returns whether the `entry` of the stored `map` is a struct that the type reads, but could do without.
    /// We need this because a struct with a flattened field doesn't report what it skips.
    fn may_be_skipped(&mut self, map: &'a Node<'a>, entry: &'a Entry<'a>, path: Path) -> bool {
        !entry.value.entries().is_empty()
            && !self.accepts_twice(self.reader, map, entry, path)
            && self.ignores(hash((path, "removed")), [Edit::Remove { map, entry }])
    }

    /// Returns whether the known `entry`, which the written `map` lacks, may be a struct that is still there.
    /// An `Option` or a collection is skipped because its content is gone.
    fn is_newly_skipped(&mut self, map: &'a Node<'a>, entry: &'a Entry<'a>, path: Path) -> bool {
        if entry.value.role == Role::Collection || matches!(entry.value.content, Content::Scalar(_)) {
            return false;
        }
        // A struct with a flattened field doesn't report what it skips, but it rejects a duplicate.
        let writer = self.writer;
        let is_skipped = map.skipped.contains(&entry.name)
            || map.role == Role::Flattened && !self.accepts_twice(writer, map, entry, path);
        let as_none = [Edit::Add { map, entry }, Edit::Clear(&entry.value)];
        is_skipped && !*self.answers.entry(hash((path, "cleared"))).or_insert_with(|| writer.ignores(as_none))
    }

    /// Returns whether the input of `prober` can be decoded with two copies of `entry` in `map`.
    fn accepts_twice(
        &mut self,
        prober: &Prober<'a>,
        map: &'a Node<'a>,
        entry: &'a Entry<'a>,
        path: Path,
    ) -> bool {
        let accepts = || prober.read([Edit::AddTwice { map, entry }], |_| ()).is_some();
        *self.answers.entry(hash((path, "twice"))).or_insert_with(accepts)
    }

    /// Returns whether decoding converted the variant with the tag `old` to another one, as opposed to
    /// reading it under a new name.
    fn is_converted(&mut self, old: &'a Entry<'a>, new: &'a Entry<'a>, path: Path) -> bool {
        old.value.digest != new.value.digest
            && !self.ignores(hash((path, "tag")), [Edit::Replace { old: &old.value, new: &new.value }])
    }

    /// Returns whether the entry `old` of the stored `map` is read as the known field `new`. We only need to
    /// know this for a field that can contain other fields.
    fn is_alias(&mut self, map: &'a Node<'a>, old: &'a Entry<'a>, new: &'a Entry<'a>, path: Path) -> bool {
        [old, new].iter().all(|entry| !matches!(entry.value.content, Content::Scalar(_)))
            && self
                .ignores(hash((path, old.name, new.name)), [Edit::Replace { old: &old.key, new: &new.key }])
            && !self.ignores(hash((path, old.name)), [Edit::AddTwice { map, entry: old }])
    }

    /// Returns whether decoding a list keeps the order of its items, as a `Vec` does and a set doesn't.
    fn keeps_order(&mut self, stored: &'a Node<'a>, known: &'a Node<'a>, path: Path) -> bool {
        let reader = self.reader;
        *self.answers.entry(hash((path, "order"))).or_insert_with(|| {
            let reversed = reader.output.edited([Edit::Reverse { list: known }]);
            reader.read([Edit::Reverse { list: stored }], |it| it.digest)
                == Node::parse(&reversed).map(|it| it.digest)
        })
    }

    /// Returns whether the known and the written struct are different variants of an untagged enum, as
    /// opposed to one struct that skips some of its fields.
    ///
    /// In that case, one of them ignores the fields that only the other has. We add those twice, so that an
    /// enum can't switch to the other variant. That would also clear a flattened `Option`, so a flattened
    /// struct gets them only once.
    fn is_other_variant(
        &mut self,
        [stored, known, written]: Forms<'a>,
        is_flattened: bool,
        path: Path,
    ) -> bool {
        let sides = [
            (self.reader, stored, written.entries_not_in(known)),
            (self.writer, written, known.entries_not_in(written)),
        ];
        sides.into_iter().filter(|(_, _, lacking)| !lacking.is_empty()).any(|(prober, map, lacking)| {
            let names = Vec::from_iter(lacking.iter().map(|entry| entry.name));
            let add = |entry| {
                if is_flattened { Edit::AddFirst { map, entry } } else { Edit::AddTwice { map, entry } }
            };
            let question = hash((path, ptr::eq(map, stored), names));
            *self.answers.entry(question).or_insert_with(|| prober.ignores(lacking.into_iter().map(add)))
        })
    }

    /// Probes the stored value, unless the same question was already answered.
    fn ignores(&mut self, question: u64, edits: [Edit<'a>; 1]) -> bool {
        *self.answers.entry(question).or_insert_with(|| self.reader.ignores(edits))
    }
}

/// Describes an entry of the stored `map` that belongs in `target`.
///
/// Derived code rejects a duplicate of a field that it knows, even if it discards the value. Handwritten code
/// may not, but it notices if the field is missing.
fn stored_field<'a>(
    place: Path,
    map: &'a Node<'a>,
    entry: &'a Entry<'a>,
    target: Option<&'a Node<'a>>,
) -> Candidate<'a> {
    Candidate {
        group: hash((place, entry.name)),
        name: &entry.key,
        probes: [Edit::AddTwice { map, entry }, Edit::Remove { map, entry }],
        restore: target.map(|map| Edit::Add { map, entry }),
    }
}
