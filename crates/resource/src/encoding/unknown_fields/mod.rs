//! Carries the stored fields that an application's type doesn't have over to the value that it writes back.
//!
//! A stored field is kept if the type ignores it when it reads the stored value, and the struct or variant
//! around it is still there. A list item is only still there if it is unchanged. If we can't tell whether an
//! ignored field still has a place, the write fails, because either guess could corrupt the value.
//!
//! Serde doesn't report the fields that it ignores. Watching for `deserialize_ignored_any` would miss
//! flattened structs and internally tagged or untagged enums, which buffer their input. We therefore compare
//! three encoded values:
//!
//! - The *stored* value is the one that the application read.
//! - The *known* value is the stored one, decoded as the application's type and encoded again.
//! - The *written* value is the one that the application wants to store.
//!
//! Usually the stored and the known value are equal, and there is nothing more to do. Otherwise, [`search`]
//! finds the fields that only the stored value has, and their places in the written value. The type may still
//! read such a field, as it does with `alias` or `from`, so [`probe`] tests which of them it ignores.

mod list_items;
mod probe;
mod search;
mod tree;

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::probe::{Candidate, Prober, RoundTrip};
use self::tree::Node;
use super::error::{EncodingError, Result};
use super::value::Value;
use super::{Encoder, decode_value, serializer};

fn round_trip<T: Serialize + DeserializeOwned>(bytes: &[u8], has_labels: bool) -> Option<Bytes> {
    serializer::encode_unlimited(&decode_value::<T>(bytes).ok()?, has_labels).ok()
}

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
    pub(crate) fn replacing(&self, stored: &Bytes) -> Result<Bytes> {
        let Original { stored: written, round_trip } = self;
        // Only decoding can give us the labels, and it must not change what the application wrote.
        let digest = |bytes: &[u8]| Node::parse(bytes).map(|node| node.digest);
        let labeled = || round_trip(written, true).filter(|labeled| digest(labeled) == digest(written));
        let original = Original { stored: stored.clone(), round_trip: *round_trip };
        original.carry(&labeled, *round_trip).unwrap_or_else(|| Ok(written.clone()))
    }

    /// Returns the written value with the unknown fields, or `None` if there are none to keep. `labeled`
    /// encodes the written value, and `round_trip` belongs to the type that it is written as.
    fn carry(&self, labeled: &dyn Fn() -> Option<Bytes>, round_trip: RoundTrip) -> Option<Result<Bytes>> {
        if (self.round_trip)(&self.stored, false)? == self.stored {
            return None;
        }
        let known = (self.round_trip)(&self.stored, true)?;
        let (stored, known) = (Node::parse(&self.stored)?, Node::parse(&known)?);
        let reader = Prober { input: &stored, output: &known, round_trip: self.round_trip };
        let Some(written) = labeled() else {
            return Some(Err(undecided(reader.ignored(search::candidates(&reader, None)).first()?)));
        };
        let written = Node::parse(&written)?;
        let read_back = round_trip(&written.edited([]), false)?;
        let writer = Prober { input: &written, output: &Node::parse(&read_back)?, round_trip };
        let ignored = reader.ignored(search::candidates(&reader, Some(&writer)));
        (!ignored.is_empty()).then(|| restored(&writer, &ignored))
    }
}

/// Adds the `ignored` fields to the written value, which is the input of `writer`.
fn restored<'a>(writer: &Prober<'a>, ignored: &[Candidate<'a>]) -> Result<Bytes> {
    if let Some(field) = ignored.iter().find(|field| field.restore.is_none()) {
        return Err(undecided(field));
    }
    // The application must read back exactly what it wrote, whatever its `Deserialize` does.
    let edits = |fields: &[Candidate<'a>]| Vec::from_iter(fields.iter().filter_map(|field| field.restore));
    if writer.ignores(edits(ignored)) {
        return Ok(writer.input.edited(edits(ignored)).into());
    }
    let noticed = ignored.chunk_by(|a, b| a.group == b.group).find(|group| !writer.ignores(edits(group)));
    Err(undecided(&noticed.unwrap_or(ignored)[0]))
}

fn undecided(field: &Candidate<'_>) -> EncodingError {
    EncodingError::new(format!(
        "can't tell whether the new value should keep the unknown field `{}`; use `put` or `set` to replace \
         the whole value (in a transaction, first `remove` the entry or `clear` the value)",
        field.name.text().unwrap_or_default().escape_debug()
    ))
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
    /// Fails if it is unclear whether such a field belongs in the value, if the value is too large with those
    /// fields, and in the same cases as `readable_value`.
    #[doc(hidden)]
    pub fn value_replacing<T, Q>(self, value: &Q, original: Option<&Original>) -> Result<Bytes>
    where
        T: Serialize + DeserializeOwned,
        Q: Serialize + ?Sized,
    {
        let written = self.readable_value::<T, Q>(value)?;
        let labeled = || serializer::encode_unlimited(value, true).ok();
        match original.and_then(|original| original.carry(&labeled, round_trip::<T>)).transpose()? {
            Some(whole) if whole.len() > self.max => Err(EncodingError::too_large(whole.len(), self.max)),
            whole => Ok(whole.unwrap_or(written)),
        }
    }
}
