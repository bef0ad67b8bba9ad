//! Labels that record what the value format leaves out, such as whether a map is a struct.
//!
//! The serializer only adds labels on request, and labeled bytes are never stored or sent. They are the input
//! of [`unknown_fields`](super::unknown_fields).

use std::hash::{DefaultHasher, Hash, Hasher};

use super::token::Input;

/// The first byte of a label. MessagePack never uses this code.
const LABEL: u8 = 0xc1;

/// The start of a label that precedes the value of a map's entry, and identifies the value's type.
const TYPE_LABEL: [u8; 2] = [LABEL, u8::MAX];

/// The start of a label that precedes a struct, and names a field that it skipped.
const SKIP_LABEL: [u8; 2] = [LABEL, u8::MAX - 1];

/// Labels the value that is about to be written with its type.
pub(super) fn write_type(out: &mut Vec<u8>, type_name: &str) {
    // Serde uses one name for the wrappers of all fields that have `serialize_with`.
    if !type_name.contains("__SerializeWith") {
        out.extend(TYPE_LABEL.into_iter().chain(hash(type_name).to_be_bytes()));
    }
}

/// Reads a hash of the next value's type, if the value has such a label.
pub(super) fn read_type(input: &mut Input<'_>) -> Option<u64> {
    read_label(input, TYPE_LABEL)
}

/// Reads the names of the fields that the next value skipped.
pub(super) fn read_skipped(input: &mut Input<'_>) -> Vec<u64> {
    Vec::from_iter(std::iter::from_fn(|| read_label(input, SKIP_LABEL)))
}

fn read_label(input: &mut Input<'_>, start: [u8; 2]) -> Option<u64> {
    input.0 = input.0.strip_prefix(&start)?;
    input.number(8).ok()
}

/// What the application's type says about the value that follows the label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    /// A scalar, or a value whose parts are determined by its type, such as a struct or a tuple.
    #[default]
    Fixed,
    /// A struct or variant that has a flattened field.
    Flattened,
    /// A list or map whose parts are interchangeable, such as a `Vec` or a `BTreeMap`.
    Collection,
    /// The name of an enum variant that has no data.
    Variant,
    /// The tag of an internally tagged enum.
    InternalTag,
    /// The tag of an adjacently tagged enum.
    AdjacentTag,
}

impl Role {
    /// Inserts this label in front of the value that begins at `start`.
    pub(super) fn insert(self, out: &mut Vec<u8>, start: usize) {
        out.splice(start..start, [LABEL, self as u8]);
    }

    /// Reads the labels of the next value, of which the first one counts.
    pub(super) fn read(input: &mut Input<'_>) -> Option<Role> {
        use Role::*;
        let mut first = None;
        while let [LABEL, code, rest @ ..] = input.0 {
            let all = [Fixed, Flattened, Collection, Variant, InternalTag, AdjacentTag];
            first = first.or(Some(*all.get(usize::from(*code))?));
            input.0 = rest;
        }
        Some(first.unwrap_or_default())
    }
}

/// Works out the labels of a list or map from the types of its parts.
///
/// Serde has no call for an enum's tag, so we recognize a tag by its type. Derived code passes it as a `str`,
/// which no ordinary field can be, or as a private type. The tests would fail if serde changed this.
#[derive(Debug, Default)]
pub(super) struct Observer {
    pub(super) role: Role,
    pub(super) skipped: Vec<&'static str>,
    /// The type of the previous element.
    element: Option<&'static str>,
    /// The number of tags so far.
    pub(super) tag_count: usize,
}

impl Observer {
    /// Notes an element of a list. Serde treats an array as a tuple, so positions only identify the elements
    /// if their types differ.
    pub(super) fn note_element(&mut self, type_name: &'static str) {
        if self.element.replace(type_name).is_some_and(|previous| previous != type_name) {
            self.role = Role::Fixed;
        }
    }

    /// Notes the value of a field, which was written to `out` from `start` on.
    pub(super) fn note_field(&mut self, type_name: &'static str, out: &mut Vec<u8>, start: usize) {
        let role = match type_name {
            "str" => Role::InternalTag,
            _ if type_name.ends_with("::AdjacentlyTaggedEnumVariant") => Role::AdjacentTag,
            _ => return,
        };
        role.insert(out, start);
        self.tag_count += 1;
    }

    /// Inserts the labels in front of the list or map that begins at `start`.
    pub(super) fn insert(&self, out: &mut Vec<u8>, start: usize) {
        self.role.insert(out, start);
        let skipped =
            self.skipped.iter().flat_map(|name| SKIP_LABEL.into_iter().chain(hash(name).to_be_bytes()));
        out.splice(start..start, skipped);
    }
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
