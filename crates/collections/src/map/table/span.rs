//! A range of encoded keys.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A half-open range of encoded keys. The default range covers all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    /// The inclusive lower bound.
    pub from: Bytes,
    /// The exclusive upper bound, or `None` if there is no upper bound.
    pub to: Option<Bytes>,
}

impl Span {
    /// Returns the range of all keys that start with `prefix`.
    #[must_use]
    pub fn starting_with(prefix: Bytes) -> Self {
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let to = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat().into());
        Span { from: prefix, to }
    }

    /// Returns the range of keys between the two bounds.
    #[must_use]
    pub fn between(from: Bound<Bytes>, to: Bound<Bytes>) -> Self {
        let from = match from {
            Bound::Included(from) => from,
            Bound::Excluded(before) => next(&before),
            Bound::Unbounded => Bytes::new(),
        };
        let to = match to {
            Bound::Included(last) => Some(next(&last)),
            Bound::Excluded(to) => Some(to),
            Bound::Unbounded => None,
        };
        Span { from, to }
    }

    /// Returns the part of this range that comes after `key`, or the part before `key` if `is_backwards` is
    /// set.
    #[must_use]
    pub fn beyond(&self, key: &Bytes, is_backwards: bool) -> Self {
        match is_backwards {
            false => Span { from: next(key), to: self.to.clone() },
            true => Span { from: self.from.clone(), to: Some(key.clone()) },
        }
    }

    /// Returns `true` if `key` is in this range.
    #[must_use]
    pub fn contains(&self, key: &Bytes) -> bool {
        self.from <= *key && self.to.as_ref().is_none_or(|to| key < to)
    }
}

/// Returns the smallest key that is greater than `key`.
fn next(key: &Bytes) -> Bytes {
    [key, &[0][..]].concat().into()
}
