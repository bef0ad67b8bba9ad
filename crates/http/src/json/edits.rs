//! Detects an edit that would change a value's types only because the caller read it as plain JSON.
//!
//! A write with a version condition normally sends back what the caller read. Plain JSON shows infinity as
//! `null`, for example, so such a write would store `null` in a field that the caller never touched.
//!
//! The caller may have reordered a list, so all elements of a list count as the same place. A finite 32-bit
//! float or a numeric map key isn't a reason to reject an edit, because applications read the same number
//! afterward.

use std::collections::HashMap;

use atomix::resource::encoding::Any;
use atomix::{Index, Versioned};

use super::Style;
use super::tags::without_tags;

/// Returns whether the current request's `edited` value needs a [`check`]. A caller that asks for tags has seen
/// the real types, so it can only lose them by sending those tags back without `tagged=true`.
pub(crate) fn may_lose_types(edited: &Any) -> bool {
    let style = Style::current();
    !style.is_response_tagged || (!style.is_request_tagged && has_tags(edited))
}

fn has_tags(value: &Any) -> bool {
    matches!(value, Any::List(_) | Any::Map(_))
        && without_tags(value.clone()).is_ok_and(|read| read != *value)
}

/// Checks a plain JSON write that replaces version `expected` of a value. Passes if the version has changed,
/// so that the caller learns about the conflict instead.
///
/// # Errors
/// Returns what the write would do, as words that can follow "nothing was written because".
pub(crate) fn check(stored: Option<&Versioned<Any>>, expected: Index, edited: &Any) -> Result<(), String> {
    let Some(stored) = stored.filter(|stored| stored.version.index() == expected) else { return Ok(()) };
    let mut place = Place::default();
    place.add(&stored.value);
    place.loss_in(edited).map_or(Ok(()), |loss| Err(format!("plain JSON would turn {loss}")))
}

/// What the stored value has at one place, and at the places inside it.
#[derive(Default)]
struct Place {
    has_false_null: bool,
    has_bytes: bool,
    /// Whether this is the value of a map key that applications can't read back from a string.
    has_typed_key: bool,
    elements: Option<Box<Place>>,
    fields: HashMap<String, Place>,
}

impl Place {
    fn add(&mut self, stored: &Any) {
        match stored {
            Any::F32(number) => self.has_false_null |= !number.is_finite(),
            Any::F64(number) => self.has_false_null |= !number.is_finite(),
            Any::Some(inner) if **inner == Any::Null => self.has_false_null = true,
            Any::Some(inner) => self.add(inner),
            Any::Bytes(_) => self.has_bytes = true,
            Any::List(elements) => {
                elements.iter().for_each(|element| self.elements.get_or_insert_default().add(element));
            }
            Any::Map(entries) => {
                for (key, value) in entries {
                    let field = self.fields.entry(field_name(key)).or_default();
                    field.has_typed_key |=
                        matches!(key, Any::Bytes(_) | Any::List(_) | Any::Map(_) | Any::Null);
                    field.add(value);
                }
            }
            _ => {}
        }
    }

    fn loss_in(&self, edited: &Any) -> Option<&'static str> {
        let is_byte = |element: &Any| matches!(element, Any::Unsigned(0..=255));
        match edited {
            Any::Null if self.has_false_null => Some("a stored infinity, NaN or nested option into null"),
            Any::Map(_) if (self.has_false_null || self.has_bytes) && has_tags(edited) => {
                Some("a tag into an ordinary object")
            }
            Any::List(elements) if self.has_bytes && elements.iter().all(is_byte) => {
                Some("stored bytes into a list of numbers")
            }
            Any::List(elements) => {
                elements.iter().find_map(|element| self.elements.as_ref()?.loss_in(element))
            }
            Any::Map(entries) => entries.iter().find_map(|(key, value)| {
                let field = self.fields.get(&field_name(key))?;
                if field.has_typed_key {
                    Some("the keys of a stored map into strings")
                } else {
                    field.loss_in(value)
                }
            }),
            _ => None,
        }
    }
}

/// Returns the name that a map key has in a JSON object.
pub(crate) fn field_name(key: &Any) -> String {
    match key {
        Any::Text(text) => text.clone(),
        key => key.to_string(),
    }
}
