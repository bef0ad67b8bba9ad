//! Tracks the values that a transaction has read, so that writing one back preserves its unknown fields.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::draft::SharedDraft;
use crate::encoding::{Encoder, EncodingError, Original};

/// The current value of each key that one attempt has read, by resource path and key.
pub(super) type ReadValues = BTreeMap<Arc<str>, BTreeMap<Bytes, Original>>;

/// Records which values of one resource a transaction has read.
#[derive(Clone)]
pub struct Rewrites {
    pub(super) draft: SharedDraft,
    pub(super) path: Arc<str>,
}

impl Rewrites {
    /// Records that the application read `stored` at `key` as a `T`.
    pub fn note_read<T: Serialize + DeserializeOwned>(&self, key: &Bytes, stored: &Bytes) {
        if let Some(original) = Original::new::<T>(stored) {
            let mut draft = self.draft.lock();
            draft.read_values.entry(self.path.clone()).or_default().entry(key.clone()).or_insert(original);
        }
    }

    /// Encodes a value that the transaction writes to `key`. If the transaction has read that key, the
    /// result includes the fields that the application doesn't know.
    ///
    /// # Errors
    /// Fails in the same cases as [`Encoder::value_replacing`].
    pub fn encode<T, Q>(&self, encoder: Encoder, key: &Bytes, value: &Q) -> Result<Bytes, EncodingError>
    where
        T: Serialize + DeserializeOwned,
        Q: Serialize + ?Sized,
    {
        let original = self.forget(key);
        let written = encoder.value_replacing::<T, Q>(value, original.as_ref())?;
        if original.is_some() {
            // Another write builds on this one, so that it doesn't bring back what this one removed.
            self.note_read::<T>(key, &written);
        }
        Ok(written)
    }

    /// Records that the transaction removes `key`, and returns the value that it had read there.
    pub fn forget(&self, key: &Bytes) -> Option<Original> {
        self.draft.lock().read_values.get_mut(&self.path)?.remove(key)
    }

    /// Records that the transaction removes every key.
    pub fn forget_all(&self) {
        self.draft.lock().read_values.remove(&self.path);
    }
}

impl fmt::Debug for Rewrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rewrites").field(&self.path).finish()
    }
}
