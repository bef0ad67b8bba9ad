//! An encoded value as a tree, which can be compared with other values and written again with edits.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use crate::encoding::shape::{Role, hash, read_skipped, read_type};
use crate::encoding::token::{DEPTH, Input, Integer, Read, Token, Write};
use crate::encoding::value::Value;

/// The encoding of a name that no enum has a variant for.
const NO_VARIANT: &[u8] = b"\xb1atomix no variant";

/// The encoding of `None`.
const NULL: u8 = 0xc0;

/// A value, or a part of one.
pub(super) struct Node<'a> {
    pub(super) role: Role,
    /// The names of the fields that `skip_serializing_if` left out.
    pub(super) skipped: Vec<u64>,
    /// Whether the type encodes this node differently each time, as it does a nonce.
    varies: Cell<bool>,
    /// A hash of the content. It ignores the order of a map's entries, because a flattened hash map is
    /// encoded in a different order each time.
    pub(super) digest: u64,
    pub(super) content: Content<'a>,
}

pub(super) enum Content<'a> {
    Scalar(&'a [u8]),
    List(Vec<Node<'a>>),
    Map(Vec<Entry<'a>>),
}

/// An entry of a map, or a field of a struct.
pub(super) struct Entry<'a> {
    /// A hash of the key. The keys `5` and `"5"` have the same name, because JSON only has the second form.
    pub(super) name: u64,
    /// Identifies the entry's place in the application's type. It is the name, except in a struct with a
    /// flattened field, where it is the value's type. The entries of a flattened map thus share one place.
    pub(super) place: u64,
    pub(super) key: Node<'a>,
    pub(super) value: Node<'a>,
}

/// A change to one node of a tree.
#[derive(Clone, Copy)]
pub(super) enum Edit<'a> {
    /// Adds an entry at the end of a map. Repeating this edit has no further effect.
    Add { map: &'a Node<'a>, entry: &'a Entry<'a> },
    /// Adds an entry at the start of a map.
    AddFirst { map: &'a Node<'a>, entry: &'a Entry<'a> },
    /// Adds an entry at both the start and the end of a map.
    AddTwice { map: &'a Node<'a>, entry: &'a Entry<'a> },
    /// Removes an entry from a map.
    Remove { map: &'a Node<'a>, entry: &'a Entry<'a> },
    /// Reverses the order of a list's items.
    Reverse { list: &'a Node<'a> },
    /// Writes `new` in place of `old`.
    Replace { old: &'a Node<'a>, new: &'a Node<'a> },
    /// Replaces a node with a variant that no enum has.
    Garble(&'a Node<'a>),
    /// Replaces a node with `None`.
    Clear(&'a Node<'a>),
}

impl<'a> Node<'a> {
    /// Parses a value that may have [labels](crate::encoding::shape). Returns `None` if the bytes are
    /// invalid.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        Self::read(&mut Input(bytes), DEPTH)
    }

    fn read(input: &mut Input<'a>, depth: u32) -> Option<Self> {
        let (skipped, role) = (read_skipped(input), Role::read(input)?);
        let start = input.0;
        let (digest, content) = match Value::token(input).ok()? {
            Token::List(length) => {
                let items = (0..length?).map(|_| Self::read(input, depth.checked_sub(1)?));
                let items: Vec<_> = items.collect::<Option<_>>()?;
                (items.iter().fold(0, |digest, item| hash((digest, item.digest))), Content::List(items))
            }
            Token::Map(length) => {
                let entries = (0..length?).map(|_| Entry::read(input, depth.checked_sub(1)?));
                let entries: Vec<_> = entries.collect::<Option<_>>()?;
                let digests = entries.iter().map(|entry| hash((entry.key.digest, entry.value.digest)));
                (digests.fold(1, u64::wrapping_add), Content::Map(entries))
            }
            _ => {
                let bytes = &start[..start.len() - input.0.len()];
                (hash(bytes), Content::Scalar(bytes))
            }
        };
        Some(Node { role, skipped, varies: Cell::new(false), digest, content })
    }

    /// Returns the text of a string, an integer or a boolean.
    pub(super) fn text(&self) -> Option<String> {
        let Content::Scalar(bytes) = self.content else { return None };
        match Value::token(&mut Input(bytes)).ok()? {
            Token::Text(text) => Some(text.into_owned()),
            Token::Integer(Integer::Positive(number)) => Some(number.to_string()),
            Token::Integer(Integer::Negative(number)) => Some(number.to_string()),
            Token::Bool(flag) => Some(flag.to_string()),
            _ => None,
        }
    }

    pub(super) fn items(&self) -> &[Node<'a>] {
        if let Content::List(items) = &self.content { items } else { &[] }
    }

    pub(super) fn entries(&self) -> &[Entry<'a>] {
        if let Content::Map(entries) = &self.content { entries } else { &[] }
    }

    pub(super) fn by_name(&self) -> BTreeMap<u64, &Entry<'a>> {
        self.entries().iter().map(|entry| (entry.name, entry)).collect()
    }

    pub(super) fn entries_not_in(&self, other: &Node<'_>) -> Vec<&Entry<'a>> {
        let other = other.by_name();
        self.entries().iter().filter(|entry| !other.contains_key(&entry.name)).collect()
    }

    /// Returns the entries at all depths, each with its map.
    pub(super) fn all_entries(&self) -> Vec<(&Self, &Entry<'a>)> {
        let own = self.entries().iter().map(|entry| (self, entry));
        own.chain(self.parts().flat_map(Node::all_entries)).collect()
    }

    fn parts(&self) -> impl Iterator<Item = &Self> {
        self.items().iter().chain(self.entries().iter().map(|entry| &entry.value))
    }

    /// Pairs the parts of two lists or maps. Returns `None` if they don't have the same parts.
    fn pairs<'b>(&'b self, other: &'b Node<'b>) -> Option<Vec<(&'b Node<'b>, &'b Node<'b>)>> {
        match (&self.content, &other.content) {
            (Content::List(own), Content::List(other)) if own.len() == other.len() => {
                Some(own.iter().zip(other).collect())
            }
            (Content::Map(own), Content::Map(entries)) if own.len() == entries.len() => {
                let other = other.by_name();
                own.iter().map(|entry| Some((&entry.value, &other.get(&entry.name)?.value))).collect()
            }
            _ => None,
        }
    }

    /// Marks the parts that differ from `again`, which is another encoding of the same value, as unstable.
    pub(super) fn mark_differences(&self, again: &Node<'_>) {
        if self.digest != again.digest {
            match self.pairs(again) {
                Some(pairs) => pairs.into_iter().for_each(|(own, again)| own.mark_differences(again)),
                None => self.varies.set(true),
            }
        }
    }

    pub(super) fn is_stable(&self) -> bool {
        !self.varies.get() && self.parts().all(Node::is_stable)
    }

    /// Returns whether `other` differs only in the parts that are marked as unstable.
    pub(super) fn matches(&self, other: &Node<'_>) -> bool {
        self.digest == other.digest
            || self.varies.get()
            || self.pairs(other).is_some_and(|pairs| pairs.into_iter().all(|(own, other)| own.matches(other)))
    }

    /// Encodes the value without labels, and applies `edits` to it.
    pub(super) fn edited(&self, edits: impl IntoIterator<Item = Edit<'a>>) -> Vec<u8> {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for edit in edits {
            let (Edit::Add { map: node, .. }
            | Edit::AddFirst { map: node, .. }
            | Edit::AddTwice { map: node, .. }
            | Edit::Garble(node)
            | Edit::Clear(node)
            | Edit::Remove { map: node, .. }
            | Edit::Reverse { list: node }
            | Edit::Replace { old: node, .. }) = edit;
            by_node.entry(node.address()).or_default().push(edit);
        }
        let mut out = Vec::new();
        self.write(&by_node, &mut out);
        out
    }

    pub(super) fn address(&self) -> usize {
        ptr::from_ref(self).addr()
    }

    fn write(&self, edits: &BTreeMap<usize, Vec<Edit<'_>>>, out: &mut Vec<u8>) {
        let (mut first, mut last) = (Vec::new(), Vec::new());
        let (mut added, mut removed, mut is_reversed) = (BTreeSet::new(), BTreeSet::new(), false);
        for edit in edits.get(&self.address()).into_iter().flatten() {
            match *edit {
                Edit::Replace { new, .. } => return new.write(edits, out),
                Edit::Garble(_) => return out.extend_from_slice(NO_VARIANT),
                Edit::Clear(_) => return out.push(NULL),
                Edit::AddFirst { entry, .. } => first.push(entry),
                Edit::Remove { entry, .. } => _ = removed.insert(entry.name),
                Edit::Reverse { .. } => is_reversed = true,
                Edit::Add { entry, .. } => last.extend(added.insert(entry.key.address()).then_some(entry)),
                Edit::AddTwice { entry, .. } => {
                    first.push(entry);
                    last.push(entry);
                }
            }
        }
        match &self.content {
            Content::Scalar(bytes) => out.extend_from_slice(bytes),
            Content::List(items) => {
                Value::begin(out, false, Some(items.len()));
                if is_reversed {
                    items.iter().rev().for_each(|item| item.write(edits, out));
                } else {
                    items.iter().for_each(|item| item.write(edits, out));
                }
            }
            Content::Map(entries) => {
                let kept = entries.iter().filter(|entry| !removed.contains(&entry.name));
                Value::begin(out, true, Some(first.len() + kept.clone().count() + last.len()));
                for entry in first.into_iter().chain(kept).chain(last) {
                    entry.key.write(edits, out);
                    entry.value.write(edits, out);
                }
            }
        }
    }
}

impl<'a> Entry<'a> {
    fn read(input: &mut Input<'a>, depth: u32) -> Option<Self> {
        let key = Node::read(input, depth)?;
        let name = key.text().map_or(key.digest, hash);
        let place = read_type(input).unwrap_or(name);
        Some(Entry { name, place, key, value: Node::read(input, depth)? })
    }
}
