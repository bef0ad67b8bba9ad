//! A range of encoded keys.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The keys from one on, up to another one. By default, all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    /// No key of the range is smaller.
    pub from: Bytes,
    /// All keys of the range are smaller. `None`: the range has no end.
    pub to: Option<Bytes>,
}

impl Span {
    /// The keys that begin with `prefix`.
    #[must_use]
    pub fn starting_with(prefix: Bytes) -> Self {
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let to = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat().into());
        Span { from: prefix, to }
    }

    /// The keys between two bounds.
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

    /// What remains of the range behind a key, or before it.
    #[must_use]
    pub fn beyond(&self, key: &Bytes, is_backwards: bool) -> Self {
        match is_backwards {
            false => Span { from: next(key), to: self.to.clone() },
            true => Span { from: self.from.clone(), to: Some(key.clone()) },
        }
    }

    /// Returns whether a key belongs to the range.
    #[must_use]
    pub fn contains(&self, key: &Bytes) -> bool {
        self.from <= *key && self.to.as_ref().is_none_or(|to| key < to)
    }
}

/// The smallest key that is greater.
fn next(key: &Bytes) -> Bytes {
    [key, &[0][..]].concat().into()
}
