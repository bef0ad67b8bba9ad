//! Tracks the values that a transaction reads and then overwrites, so that a successful commit can warn about
//! erased fields.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::draft::SharedDraft;
use crate::client::erased_fields::Rewrite;
use crate::encoding::unknown_fields::may_have_fields;

/// The values that one attempt read, keyed by resource path and key. Each value is paired with the attempt's
/// last write to the same key, if any.
#[derive(Default)]
pub(super) struct ReadValues(BTreeMap<(Arc<str>, Bytes), (Bytes, Option<Rewrite>)>);

impl ReadValues {
    /// Checks each value that was overwritten. Call this method after the commit has succeeded.
    pub(super) fn check(self) {
        for (stored, rewrite) in self.0.into_values() {
            if let Some(rewrite) = rewrite {
                rewrite.check(&stored);
            }
        }
    }
}

/// Records which values of one resource a transaction reads and overwrites.
#[derive(Clone)]
pub struct Rewrites {
    pub(super) draft: SharedDraft,
    pub(super) path: Arc<str>,
}

impl Rewrites {
    /// Records that the application read `stored` at `key`.
    pub fn note_read(&self, key: &Bytes, stored: &Bytes) {
        if may_have_fields(stored) {
            let id = (self.path.clone(), key.clone());
            self.draft.lock().read_values.0.entry(id).or_insert_with(|| (stored.clone(), None));
        }
    }

    /// Records the latest write to `key`. Pass `None` for a removal, or for a write that needs no check.
    pub fn note_write(&self, key: &Bytes, rewrite: Option<Rewrite>) {
        let id = (self.path.clone(), key.clone());
        if let Some((_, last)) = self.draft.lock().read_values.0.get_mut(&id) {
            *last = rewrite;
        }
    }

    /// Records that the transaction removes every key, which cancels its earlier writes.
    pub fn note_clear(&self) {
        let mut draft = self.draft.lock();
        for (_, (_, last)) in draft.read_values.0.iter_mut().filter(|((path, _), _)| *path == self.path) {
            *last = None;
        }
    }
}

impl fmt::Debug for Rewrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rewrites").field(&self.path).finish()
    }
}
