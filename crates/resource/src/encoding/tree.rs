//! An encoded value as a tree, which can be compared with other values and written again with edits.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use super::shape::{Shape, hash, read_type};
use super::token::{DEPTH, Input, Integer, Read, Token, Write};
use super::value::Value;

/// A value, or a part of one.
pub(super) struct Node<'a> {
    pub(super) shape: Shape,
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
    /// Adds an entry at the end of a map.
    Add { map: &'a Node<'a>, entry: &'a Entry<'a> },
    /// Adds an entry at both the start and the end of a map.
    AddTwice { map: &'a Node<'a>, entry: &'a Entry<'a> },
    /// Removes an entry from a map.
    Remove { map: &'a Node<'a>, entry: &'a Entry<'a> },
    /// Reverses the order of a list's items.
    Reverse { list: &'a Node<'a> },
    /// Writes `new` in place of `old`.
    Replace { old: &'a Node<'a>, new: &'a Node<'a> },
}

impl<'a> Node<'a> {
    /// Parses a value that may have [labels](super::shape). Returns `None` if the bytes are invalid.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        Self::read(&mut Input(bytes), DEPTH)
    }

    fn read(input: &mut Input<'a>, depth: u32) -> Option<Self> {
        let shape = Shape::read(input)?;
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
        Some(Node { shape, digest, content })
    }

    /// Encodes the value without labels, and applies `edits` to it.
    pub(super) fn edited(&self, edits: impl IntoIterator<Item = Edit<'a>>) -> Vec<u8> {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for edit in edits {
            let (Edit::Add { map: node, .. }
            | Edit::AddTwice { map: node, .. }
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
        let (mut removed, mut is_reversed) = (BTreeSet::new(), false);
        for edit in edits.get(&self.address()).into_iter().flatten() {
            match *edit {
                Edit::Replace { new, .. } => return new.write(edits, out),
                Edit::Remove { entry, .. } => _ = removed.insert(entry.name),
                Edit::Reverse { .. } => is_reversed = true,
                Edit::Add { entry, .. } => last.push(entry),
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
        let token = match key.content {
            Content::Scalar(bytes) => Value::token(&mut Input(bytes)).ok(),
            _ => None,
        };
        let name = match token {
            Some(Token::Text(text)) => hash(text),
            Some(Token::Integer(Integer::Positive(number))) => hash(number.to_string()),
            Some(Token::Integer(Integer::Negative(number))) => hash(number.to_string()),
            Some(Token::Bool(flag)) => hash(flag.to_string()),
            _ => key.digest,
        };
        let place = read_type(input).unwrap_or(name);
        Some(Entry { name, place, key, value: Node::read(input, depth)? })
    }
}
