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

/// Labels the value that is about to be written with its type.
pub(super) fn write_type(out: &mut Vec<u8>, type_name: &str) {
    // Serde uses one name for the wrappers of all fields that have `serialize_with`.
    if !type_name.contains("__SerializeWith") {
        out.extend(TYPE_LABEL.into_iter().chain(hash(type_name).to_be_bytes()));
    }
}

/// Reads a hash of the next value's type, if the value has such a label.
pub(super) fn read_type(input: &mut Input<'_>) -> Option<u64> {
    input.0 = input.0.strip_prefix(&TYPE_LABEL)?;
    input.number(8).ok()
}

/// What the application's type says about the value that follows the label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) role: Role,
    /// A hash of the variant names in a map's fields, if the map is an internally or adjacently tagged enum.
    pub(super) tags: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    /// A scalar, or a value whose parts are determined by its type, such as a struct or a tuple.
    #[default]
    Fixed,
    /// A list or map whose parts are interchangeable, such as a `Vec` or a `BTreeMap`.
    Collection,
    /// The name of an enum variant.
    Variant,
}

impl Shape {
    pub(super) const VARIANT: Shape = Shape { role: Role::Variant, tags: 0 };

    /// Inserts this label in front of the value that begins at `start`.
    pub(super) fn insert(self, out: &mut Vec<u8>, start: usize) {
        out.splice(start..start, [LABEL, self.role as u8].into_iter().chain(self.tags.to_be_bytes()));
    }

    /// Reads the label of the next value. A value without a label has the default shape.
    pub(super) fn read(input: &mut Input<'_>) -> Option<Shape> {
        let Some(rest) = input.0.strip_prefix(&[LABEL]) else { return Some(Shape::default()) };
        input.0 = rest;
        let role = *[Role::Fixed, Role::Collection, Role::Variant].get(usize::from(input.byte().ok()?))?;
        Some(Shape { role, tags: input.number(8).ok()? })
    }
}

/// Works out the shape of a list or map from the types of its parts.
///
/// Serde has no call for an enum's tag, so we recognize a tag by its type. Derived code passes it as a `str`,
/// which no ordinary field can be, or as a private type. The tests would fail if serde changed this.
#[derive(Debug, Default)]
pub(super) struct Observer {
    pub(super) shape: Shape,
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
            self.shape.role = Role::Fixed;
        }
    }

    /// Notes the value of a field, which was written to `out` from `start` on.
    pub(super) fn note_field(&mut self, type_name: &'static str, out: &mut Vec<u8>, start: usize) {
        let is_internal_tag = type_name == "str";
        if is_internal_tag || type_name.ends_with("::AdjacentlyTaggedEnumVariant") {
            self.shape.tags = hash((self.shape.tags, &out[start..]));
            self.tag_count += 1;
        }
        if is_internal_tag {
            Shape::VARIANT.insert(out, start);
        }
    }
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
